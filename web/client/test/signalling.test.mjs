// WHIP and WHEP requests, answered by the test.

import assert from "node:assert/strict";
import { test } from "node:test";
import { edgeOf, endpoint, offer, restart, withFragment, withStereo } from "../dist/media/signalling.js";

const never = new AbortController().signal;
const EDGE = "https://a.test/whep/math/anna";

/** A `fetch` that gives these answers in turn, and keeps the requests. */
function edge(...answers) {
  const requests = [];
  const fetch = async (url, init) => {
    requests.push({ url, ...init });
    const answer = answers.shift();
    if (answer instanceof Error) throw answer;
    const response = new Response(answer.body ?? "", { status: answer.status ?? 201, headers: answer.headers ?? {} });
    // As a browser's that has followed a redirect.
    Object.defineProperties(response, { url: { value: answer.url ?? url }, redirected: { value: !!answer.url } });
    return response;
  };
  return { fetch, requests };
}

test("a session's URL may be relative to the edge that answered", async () => {
  const { fetch, requests } = edge({ body: "v=0", headers: { location: "/whep/math/anna/7", etag: '"x"' } });
  assert.deepEqual(await offer(fetch, EDGE, "offer", "jwt", never), { url: "https://a.test/whep/math/anna/7", etag: '"x"', links: null, sdp: "v=0" });
  assert.deepEqual([requests[0].method, requests[0].headers], ["POST", { "content-type": "application/sdp", authorization: "Bearer jwt" }]);
  assert.equal(endpoint("wss://a.test/", "whip", "math", "a b"), "https://a.test/whip/math/a%20b");
});

test("another edge gets the token again after a redirect, which browsers leave behind", async () => {
  const there = "https://b.test/whep/math/anna";
  const { fetch, requests } = edge({ status: 401, url: there }, { headers: { location: "7" } });
  assert.equal((await offer(fetch, EDGE, "offer", "jwt", never)).url, "https://b.test/whep/math/7");
  assert.deepEqual(requests.map(({ url }) => url), [EDGE, there]);
  const refuses = edge({ status: 401, body: '{"error":"token_invalid","message":"no"}' });
  assert.deepEqual(await offer(refuses.fetch, EDGE, "offer", "jwt", never), { status: 401, code: "token_invalid", message: "no" });
});

test("refusals say why, whatever they look like", async () => {
  const refusal = async (answer) => offer(edge(answer).fetch, EDGE, "offer", undefined, never);
  assert.deepEqual(await refusal({ status: 503, headers: { "retry-after": "2" }, body: '{"error":"full","message":"1,000 sessions"}' }), { status: 503, code: "full", message: "1,000 sessions", retryMs: 2_000 });
  assert.deepEqual(await refusal({ status: 502, body: "<html>" }), { status: 502, code: "http_502", message: "the edge returned HTTP 502" });
  assert.equal((await refusal({ status: 201 })).code, "no_location");
  assert.deepEqual(await refusal(new TypeError("failed")), { status: 0, code: "no_answer", message: "no response (failed)" });
});

const OFFER = "v=0\r\na=group:BUNDLE 0 1\r\nm=audio 9 UDP/TLS/RTP/SAVPF 111\r\na=mid:0\r\na=ice-ufrag:new\r\na=ice-pwd:secret\r\na=rtpmap:111 opus/48000/2\r\nm=video 9 UDP/TLS/RTP/SAVPF 102\r\na=mid:1\r\na=ice-ufrag:new\r\na=ice-pwd:secret\r\n";
const ANSWER = "v=0\r\na=ice-lite\r\nm=audio 9 UDP/TLS/RTP/SAVPF 111\r\na=mid:0\r\na=ice-ufrag:old\r\na=ice-pwd:old\r\na=candidate:1 1 udp 1 192.0.2.1 8189 typ host\r\nm=video 9 UDP/TLS/RTP/SAVPF 102\r\na=mid:1\r\na=ice-ufrag:old\r\na=ice-pwd:old\r\n";

test("an ICE restart sends the new credentials, and puts the edge's into its answer", async () => {
  const { fetch, requests } = edge({ status: 200, body: "a=ice-ufrag:edge\r\na=ice-pwd:edge\r\n", headers: { etag: '"y"' } });
  const result = await restart(fetch, { url: `${EDGE}/7`, etag: '"x"', sdp: ANSWER }, OFFER, undefined, never);
  assert.equal(requests[0].body, "a=group:BUNDLE 0 1\r\nm=audio 9 UDP/TLS/RTP/SAVPF 111\r\na=mid:0\r\na=ice-ufrag:new\r\na=ice-pwd:secret\r\n");
  assert.deepEqual([requests[0].method, requests[0].headers["if-match"], result.etag], ["PATCH", "*", '"y"']);
  const answer = withFragment(ANSWER, result.fragment);
  assert.equal(answer.match(/a=ice-ufrag:edge\r\n/g).length, 2);
  assert.ok(!answer.includes(":old") && answer.includes("192.0.2.1") && answer.startsWith("v=0\r\na=ice-lite\r\n"), answer);
  const moved = withFragment(ANSWER, `${result.fragment}a=candidate:2 1 udp 1 192.0.2.2 8189 typ host\r\n`);
  assert.ok(!moved.includes("192.0.2.1") && moved.includes("192.0.2.2"), moved);
  assert.equal((await restart(edge({ status: 412 }).fetch, { url: EDGE, etag: null, sdp: ANSWER }, OFFER, undefined, never)).status, 412);
});

test("a session keeps the path under which a proxy serves its edge", async () => {
  for (const location of ["/whep/math/anna/1", "https://a.test/school/whep/math/anna/1"]) {
    const { url } = await offer(edge({ headers: { location } }).fetch, "https://a.test/school/whep/math/anna?x=1", "", undefined, never);
    assert.deepEqual([url, edgeOf(url)], ["https://a.test/school/whep/math/anna/1", "https://a.test/school"]);
  }
});

test("a viewer's offer requests stereo for Opus, once", () => {
  const sdp = (more) => `a=rtpmap:111 opus/48000/2\r\na=fmtp:11 x=1\r\na=fmtp:111 minptime=10;sprop-stereo=1${more}\r\n`;
  assert.deepEqual([withStereo(sdp("")), withStereo(sdp(";stereo=1"))], [sdp(";stereo=1"), sdp(";stereo=1")]);
});
