export const HTML = `<!doctype html><base href="/b/"><LINK rel=stylesheet href=s.css><link rel=canonical href=no>
<script src="j.js?a=1&amp;b=2"></script><script>'<img src=no>'</script><!-- <img src=no> -->
<style>p { background: url(p.png) }</style><noscript><img src=no></noscript><a href=no style="background: url(a.png)">
<img src="../i.png#x"><img loading=lazy src=no><img src="data:,no"><video poster=v.jpg src=no.mp4><source src=v.m3u8>`;

export const CSS = `@import "i.css"; /* url(no) */ a { content: "url(no)"; background: URL( 'q.png' ), url(\\62 .png);
fill: url(#no) } @font-face { src: url(f.woff2), url(no.ttf) }`;

export const LINK =
  '</l.css>; as=style; rel=preload, </no>; title="a, b"; rel=next, <n.html>; rel="next prefetch"';

export const HLS = `#EXTM3U\r
#EXT-X-TARGETDURATION:2\r
#EXT-X-MAP:URI="init.mp4"\r
#EXTINF:2,
x.m4s\r
#EXT-X-GAP
#EXTINF:2,
no.m4s
#EXTINF:2,
y.m4s
`;

export const HLS_MASTER = `#EXTM3U
#EXT-X-MEDIA:TYPE=AUDIO,NAME="a,b",DEFAULT=YES,URI="en.m3u8"
#EXT-X-MEDIA:TYPE=AUDIO,DEFAULT=NO,URI="no.m3u8"
#EXT-X-STREAM-INF:BANDWIDTH=1
low.m3u8
#EXT-X-STREAM-INF:BANDWIDTH=2
high.m3u8`;

export const DASH = `<MPD mediaPresentationDuration="PT3.5S"><BaseURL>d/</BaseURL><Period><AdaptationSet>
<SegmentTemplate timescale="10" duration="20" initialization="$RepresentationID$.mp4" media="$RepresentationID$-$Number%02d$"/>
<Representation id="lo"/><Representation id="hi"><SegmentTemplate startNumber="9"/></Representation></AdaptationSet>
<AdaptationSet><Representation><SegmentList><Initialization sourceURL="a.mp4"/><SegmentURL media="a1"/></SegmentList>
</Representation></AdaptationSet></Period></MPD>`;

export const DASH_LIVE = `<MPD type="dynamic" minimumUpdatePeriod="PT2S"><Period><AdaptationSet><Representation>
<SegmentTemplate media="$Number$-$Time$"><SegmentTimeline><S t="5" d="10" r="999999999"/><S d="7"/></SegmentTimeline>
</SegmentTemplate></Representation></AdaptationSet></Period></MPD>`;
