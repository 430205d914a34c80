// node websocket-pipe.mjs URL: sends each line of its input over a WebSocket, and prints each message as a line.

import { createInterface } from "node:readline";

const socket = new WebSocket(process.argv[2]);
socket.onopen = () => createInterface({ input: process.stdin }).on("line", (line) => socket.send(line)).on("close", () => socket.close());
socket.onmessage = ({ data }) => console.log(data);
socket.onclose = () => process.exit();
