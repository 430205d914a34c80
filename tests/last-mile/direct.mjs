// No server: a WebRTC call between the two browsers. Its descriptions pass through this process.

import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:https";
import { SERVER, setDirectBorder } from "./network.mjs";

const TLS_PORT = 9444;
const PAGE = `<!doctype html><video class="front" autoplay width="320"></video><script>
  const connection = new RTCPeerConnection();
  connection.ontrack = ({ streams }) => { document.querySelector("video").srcObject = streams[0]; };
  async function describe() {
    const gathered = new Promise((resolve) => { connection.onicecandidate = ({ candidate }) => candidate || resolve(); });
    await Promise.all([connection.setLocalDescription(), gathered]);
    return JSON.stringify(connection.localDescription);
  }
  async function offer() {
    const media = await navigator.mediaDevices.getUserMedia({ audio: true, video: true });
    for (const track of media.getTracks()) connection.addTrack(track, media);
    return describe();
  }
</script>`;

export async function start({ cert, key }, undo) {
  const server = createServer({ cert: await readFile(cert), key: await readFile(key) }, (_, response) => response.writeHead(200, { "content-type": "text/html" }).end(PAGE));
  await once(server.listen(TLS_PORT, SERVER), "listening");
  undo.push(() => server.close().closeAllConnections());
  let teacher;
  return {
    tlsPort: TLS_PORT,
    url: () => `https://${SERVER}:${TLS_PORT}/`,
    setBorder: setDirectBorder,
    prepare() {},
    publish(page) { teacher = page; },
    async listen(student) {
      const answer = await student.eval(`connection.setRemoteDescription(${await teacher.eval("offer()")}).then(describe)`);
      await teacher.eval(`connection.setRemoteDescription(${answer})`);
    },
  };
}
