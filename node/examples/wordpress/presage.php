<?php
/**
 * Plugin Name: Presage
 * Description: Lets all PoPs revalidate this site when something public changes.
 *
 * Copy this file to wp-content/mu-plugins/. In wp-config.php, define PRESAGE_URL as the URL of one PoP, and
 * PRESAGE_TOKEN as the output of `presage token create` there.
 */

/** A post also appears in archives, feeds and sidebars, so this purges the whole site. Unchanged files stay stored. */
function presage_purge() {
  $response = wp_remote_request(PRESAGE_URL, [
    'method' => 'PURGE',
    'timeout' => 10,
    'headers' => [
      'Authorization' => 'Bearer ' . PRESAGE_TOKEN,
      'Host' => wp_parse_url(home_url(), PHP_URL_HOST),
      'X-Purge-Regex' => '.*',
      'Fastly-Soft-Purge' => '1',
    ],
  ]);
  if (is_wp_error($response)) error_log('Presage: ' . $response->get_error_message());
  elseif (wp_remote_retrieve_response_code($response) >= 300) error_log('Presage: ' . wp_remote_retrieve_body($response));
}

/** Purges once, after all changes of the request are saved. */
function presage_purge_later() {
  add_action('shutdown', 'presage_purge');
}

/** Shops and queues keep orders, coupons and jobs as posts. Templates, blocks and menus have no page, but appear in others. */
function presage_is_shown($type) {
  $is_part = get_post_type_object($type)->_builtin ?? false;
  $is_shown = is_post_type_viewable($type) || ($is_part && $type !== 'oembed_cache') || $type === 'product_variation';
  return apply_filters('presage_is_shown', $is_shown, $type);
}

function presage_purge_for_post($id) {
  if (get_post_status($id) === 'publish' && presage_is_shown(get_post_type($id))) presage_purge_later();
}

add_action('transition_post_status', function ($new, $old, $post) {
  if (($new === 'publish' || $old === 'publish') && presage_is_shown($post->post_type)) presage_purge_later();
}, 10, 3);
add_action('before_delete_post', 'presage_purge_for_post');

// The notes of an order are comments too. Spam changes no count.
add_action('wp_update_comment_count', function ($id, $new, $old) {
  if ($new !== $old) presage_purge_for_post($id);
}, 10, 3);
add_action('edit_comment', function ($id) {
  if (wp_get_comment_status($id) === 'approved') presage_purge_for_post(get_comment($id)->comment_post_ID);
});

foreach (['edited_term', 'delete_term', 'wp_update_nav_menu', 'switch_theme', 'customize_save_after'] as $change)
  add_action($change, 'presage_purge_later');
