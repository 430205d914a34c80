import { once } from "node:events";
import { createServer } from "node:net";

/** A port for a server that binds it later. `socket` is about to listen on any port; the default is for TCP. */
export async function freePort(socket = createServer().listen(0, "127.0.0.1")) {
  await once(socket, "listening");
  const { port } = socket.address();
  await once(socket.close(), "close");
  return port;
}
