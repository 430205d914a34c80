import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../dist/index.js";

test("the WebSocket option replaces the global one", async (t) => {
  const { promise, resolve } = Promise.withResolvers();
  class WebSocket {
    constructor(url) { resolve(new URL(url)); }
    close() {}
  }
  const client = connect({ urls: ["http://127.0.0.1:1"], room: "math", WebSocket });
  t.after(() => client.close());
  assert.equal((await promise).pathname, "/rooms/math/messages");
});
