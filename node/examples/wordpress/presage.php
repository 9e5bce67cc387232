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

add_action('transition_post_status', function ($new, $old) {
  if ($new === 'publish' || $old === 'publish') presage_purge_later();
}, 10, 2);
foreach (['wp_update_comment_count', 'edited_term', 'wp_update_nav_menu', 'switch_theme', 'customize_save_after'] as $change)
  add_action($change, 'presage_purge_later');
