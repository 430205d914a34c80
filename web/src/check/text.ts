// All texts of the check page. {0}, {1} … are filled in.

import { Texts } from "../shared/texts";

const english = {
  title: "Check before class", start: "Start the check", classroom: "Go to the classroom",
  intro: "Run this on the device and network that you will use in class. It takes about 20 seconds and up to 7 MB of data. Your video and voice stay on this device.",
  devices: "Devices", network: "Network", forIt: "For your school's IT", copy: "Copy", tone: "Play a tone", heard: "I hear it", unheard: "I hear nothing",

  camera: "Camera", microphone: "Microphone", speaker: "Speaker", websocket: "WebSocket", udp: "WebRTC over UDP", tcp: "WebRTC over TCP",
  turn: "WebRTC over TURN", streaming: "HTTP streaming", down: "Download", up: "Upload",

  untested: "Not tested", testing: "Testing…", speakNow: "Say something…", works: "Works", blocked: "No connection", notOffered: "Not offered by the server",
  buffered: "Delayed by a proxy", refused: "Refused by the server", unsupported: "Not supported by this browser", silent: "No audio",
  denied: "Permission denied", missing: "Not found", busy: "In use by another app", insecure: "Needs HTTPS", failed: "Cannot be opened",
  mbps: "{0} Mbit/s", kbps: "{0} kbit/s",

  watchLive: "You can watch and listen in real time.", watchDelayed: "You can watch and listen, with a delay of a few seconds.",
  watchReduced: "Video may have reduced quality: your connection is slow.", watchAudio: "You can listen, but your connection is too slow for video.",
  watchNot: "You cannot follow the class on this connection. Try another network.",
  hearNot: "You hear nothing. Check the volume and your headphones.",
  speak: "You can speak.", speakBlocked: "You cannot speak: no WebRTC connection could be made. Send the text below to your school's IT, or try another network.",
  speakUnsupported: "You cannot speak in this browser. Try a current Chrome, Edge, Firefox or Safari.",
  speakSlow: "You cannot speak: your upload is too slow.", speakNoDevice: "You cannot speak until your microphone works.",
  show: "You can use your camera.", showSlow: "Your upload is too slow for your camera.", showNoDevice: "Others cannot see you until your camera works.",
  chat: "Chat, the whiteboard and raising your hand work.", chatNot: "Chat, the whiteboard and raising your hand do not work: WebSockets do not get through.",
  needsToken: "The network was not tested. Open this page from the classroom, or with a link that has a valid token.",
  incomplete: "The network was not fully tested: {0}",

  allow: "Allow these outgoing connections. No incoming port is needed.",
  required: "TCP {0}: required (web pages, WebSocket, media)", withTurn: "  Exempt it from TLS inspection: it also carries TURN.",
  recommended: "UDP {0}: recommended (best audio and video)", addresses: "  IP addresses for WebRTC: {0}", relays: "  STUN and TURN servers: {0}",
  unreachable: "  Not reachable from this device now. Its default UDP port is 8189.", results: "Results at {0}:",
};

export type Key = keyof typeof english;

const chinese: Record<Key, string> = {
  title: "课前检测", start: "开始检测", classroom: "进入教室",
  intro: "请使用上课时的设备和网络进行检测。约需 20 秒，最多消耗 7 MB 流量。你的画面和声音不会离开本设备。",
  devices: "设备", network: "网络", forIt: "给学校网络管理员", copy: "复制", tone: "播放测试音", heard: "能听到", unheard: "听不到",

  camera: "摄像头", microphone: "麦克风", speaker: "扬声器", websocket: "WebSocket", udp: "WebRTC（UDP）", tcp: "WebRTC（TCP）",
  turn: "WebRTC（TURN）", streaming: "HTTP 流式传输", down: "下载", up: "上传",

  untested: "未检测", testing: "检测中…", speakNow: "请说句话…", works: "正常", blocked: "无法连接", notOffered: "服务器未提供",
  buffered: "被代理缓冲", refused: "被服务器拒绝", unsupported: "此浏览器不支持", silent: "没有声音",
  denied: "未获授权", missing: "未找到", busy: "被其他应用占用", insecure: "需要 HTTPS", failed: "无法打开",
  mbps: "{0} Mbit/s", kbps: "{0} kbit/s",

  watchLive: "你可以实时观看和收听。", watchDelayed: "你可以观看和收听，但会有几秒延迟。",
  watchReduced: "网速较慢，视频画质可能降低。", watchAudio: "你可以收听，但网速不足以观看视频。",
  watchNot: "当前网络无法上课，请更换网络。",
  hearNot: "你听不到声音，请检查音量和耳机。",
  speak: "你可以发言。", speakBlocked: "你无法发言：无法建立 WebRTC 连接。请把下方内容发给学校网络管理员，或更换网络。",
  speakUnsupported: "此浏览器无法发言，请使用最新版 Chrome、Edge、Firefox 或 Safari。",
  speakSlow: "你无法发言：上传速度太慢。", speakNoDevice: "麦克风正常后才能发言。",
  show: "你可以使用摄像头。", showSlow: "上传速度太慢，无法使用摄像头。", showNoDevice: "摄像头正常后其他人才能看到你。",
  chat: "聊天、白板和举手可以使用。", chatNot: "聊天、白板和举手无法使用：WebSocket 无法连接。",
  needsToken: "未检测网络。请从教室打开本页，或使用带有效令牌的链接。",
  incomplete: "网络检测未完成：{0}",

  allow: "请放行以下出站连接，无需开放入站端口。",
  required: "TCP {0}：必需（网页、WebSocket、音视频）", withTurn: "  请勿对其进行 TLS 解密检查：该端口也承载 TURN。",
  recommended: "UDP {0}：建议（音视频效果最佳）", addresses: "  WebRTC 使用的 IP 地址：{0}", relays: "  STUN 和 TURN 服务器：{0}",
  unreachable: "  本设备目前无法访问。其默认 UDP 端口为 8189。", results: "{0} 的检测结果：",
};

export const texts = new Texts<Key>({ en: english, zh: chinese });

export const t = (key: Key, ...values: (string | number)[]) => texts.fill(key, Object.fromEntries(values.entries()));
