// The same texts in Chinese.

import type { Key } from "./english";

export const chinese: Record<Key, string> = {
  room: "房间", programme: "直播流", from: "边缘节点", dashboard: "运维面板", language: "语言", iAm: "角色", guest: "访客 {0}",
  student: "学生", teacher: "老师", edgeDown: "离线",
  needsToken: "请先登录运维面板，或使用启动时输出的地址（含管理令牌）打开本页。",
  noRoom: "暂无活跃房间。", noEdge: "没有可用的边缘节点。",

  stage: "讲台", nothing: "课程尚未开始。", waiting: "正在等待视频（{0}）。",
  tap: "轻触屏幕开始播放。", unsupported: "此浏览器无法播放 {0}。", restarting: "播放失败（{0}），正在重试…",
  stalled: "连接已断开，正在重连…", refused: "视频不可用：{0}",
  tapSound: "轻触取消静音", mute: "静音", unmute: "取消静音",
  you: "{0}（你）", screenOf: "{0}的屏幕", coming: "{0}正在上台…", enlarge: "固定{0}", shrink: "宫格视图",

  path: "网络路径", pathTo: "{0}，{1} 毫秒", details: "连接详情", delay: "端到端时延", buffer: "播放缓冲",
  pathDelay: "单向网络时延", edge: "边缘节点", transport: "传输协议", generation: "代次",
  pathLabel: "网络路径上的节点，从源节点开始", log: "路径与边缘节点切换记录，最新的在前", map: "地区与网络路径地图",
  movedBecause: "已从边缘节点 {1} 切换到 {0}（{2}）", newOrigin: "发布者已重连到 {0}（第 {1} 代）",
  rerouted: "路径已从 {0} 切换到 {1}", reroutedVia: "路径已改经 {0}",

  controls: "控制栏", raise: "举手", lower: "放下手", mic: "麦克风", camera: "摄像头", shareScreen: "共享屏幕", devices: "音视频设置", use: "应用", leave: "下台",
  micOff: "麦克风已静音。", micOn: "麦克风已打开。", cameraOff: "摄像头已关闭。", cameraOn: "摄像头已打开。",
  teach: "上台", back: "重新上台",
  invited: "老师邀请你上台", teachTitle: "检查音频和视频", studioHint: "房间里的所有人都能看到并听到你。",
  chooseCamera: "摄像头", chooseMic: "麦克风", noCamera: "不使用摄像头", level: "输入音量", start: "立即上台", notNow: "暂不",
  asking: "请在浏览器提示时允许访问摄像头和麦克风。",
  "error.insecure_page": "访问摄像头和麦克风需要 HTTPS。",
  "error.media_denied": "摄像头或麦克风权限被禁止。请在浏览器的网站设置中允许，然后重试。",
  "error.media_missing": "未找到摄像头或麦克风。", "error.media_busy": "摄像头或麦克风被其他应用占用。请关闭该应用后重试。",
  "error.media_failed": "无法启动摄像头或麦克风。", "error.denied": "你没有在此房间发言的权限，请索取新的链接。",
  "error.conflict": "已有人用你的名字上台。", "error.unsupported": "你的浏览器无法在此发送视频，请使用支持 H.264 的浏览器。",
  "error.blocked": "当前网络拦截了音视频（UDP 和 TCP 均不通）。请更换网络，例如手机热点。",
  "error.other": "无法发送音视频：{0}", tryAgain: "重试",
  live: "你已上台。", reconnecting: "连接已断开，正在重连…", left: "你已下台。", deviceEnded: "{0}已断开。",

  theClass: "课堂", chat: "聊天", people: "成员", board: "白板", poll: "投票",
  write: "发送给所有人", message: "消息", send: "发送", closeChat: "关闭聊天", openChat: "开启聊天", chatClosed: "老师已关闭聊天",
  gap: "第 {0}–{1} 条消息已过期。", roomLeft: "已与房间断开连接：{0}。", notDone: "操作失败：{0}",
  muteAll: "全体静音", unmuteAll: "解除全体静音", here: "{0} 人在线", yourName: "你的名字",
  waitingHands: "举手列表", noHand: "暂无人举手。", invite: "邀请上台", lowerTheirs: "放下手",
  onStage: "台上", nobodyOnStage: "台上暂无成员。", offStage: "移下讲台", notYet: "正在加入",
  groups: "分组讨论", together: "未开启分组讨论。", rooms: "组数", divide: "开始分组", callBack: "结束分组", group: "第 {0} 组", nobody: "暂无成员",
  yourGroup: "加入你的讨论组：{0}", mutedTeacher: "台下成员已全部静音。", muted: "老师已开启全体静音。",
  handRaised: "{0}举手了。",
  page: "第 {0} 页", pageOf: "第 {0} 页，共 {1} 页", pageBack: "上一页", pageOn: "下一页", pen: "画笔颜色", wipe: "清空",
  "color.0": "黑色", "color.1": "红色", "color.2": "绿色", "color.3": "黄色",
  question: "问题", answers: "选项，用逗号分隔", ask: "发起投票", notAsked: "暂无投票。", newPoll: "新",
  oneAnswer: "1 票", manyAnswers: "{0} 票", closed: "已结束", closePoll: "结束投票", openPoll: "重新开启", removePoll: "删除",
};
