// The same texts in Chinese.

import type { Key } from "./english";

export const chinese: Record<Key, string> = {
  room: "房间", programme: "节目", from: "观看地点", dashboard: "运维面板", language: "语言", iAm: "我是", guest: "访客 {0}",
  student: "学生", teacher: "老师", edgeDown: "离线",
  needsToken: "请用启动时打印的地址（带管理令牌）打开本页，或先登录运维面板。",
  noRoom: "没有打开的房间。", noEdge: "没有可用的边缘节点。",

  stage: "讲台", nothing: "还没有开始，开始后会自动播放。", waiting: "正在等待画面（{0}）。",
  tap: "轻触屏幕开始播放。", unsupported: "此浏览器无法播放 {0}。", restarting: "浏览器停止了播放（{0}），正在重试。",
  stalled: "连接中断，正在恢复…", refused: "没有画面：{0}",
  tapSound: "轻触打开声音", mute: "静音", unmute: "打开声音",
  you: "{0}（你）", screenOf: "{0}的屏幕", coming: "{0}正在上台…", enlarge: "放大{0}", shrink: "平均显示",

  path: "画面经过", pathTo: "{0}，{1} 毫秒", details: "连接详情", delay: "端到端时延", buffer: "其中播放器缓冲",
  pathDelay: "单程链路时延", edge: "边缘节点", transport: "传输方式", generation: "代次",
  pathLabel: "画面经过的节点，从源头开始", log: "线路与节点切换记录，最新的在前", map: "各地区与画面经过的线路",
  movedBecause: "已从 {1} 切换到 {0} 观看（{2}）", newOrigin: "发布者现在位于 {0}（第 {1} 代）",

  controls: "可用操作", raise: "举手", lower: "放下手", mic: "麦克风", camera: "摄像头", shareScreen: "共享屏幕", devices: "摄像头和麦克风", use: "使用这些设备", leave: "下台",
  micOff: "麦克风已关闭。", micOn: "麦克风已打开。", cameraOff: "摄像头已关闭。", cameraOn: "摄像头已打开。",
  teach: "上台讲课", back: "回到台上",
  invited: "老师请你上台", teachTitle: "检查画面和声音", studioHint: "房间里的所有人都能看到并听到你。",
  chooseCamera: "摄像头", chooseMic: "麦克风", noCamera: "不用摄像头", level: "麦克风音量", start: "现在上台", notNow: "暂不",
  asking: "浏览器正在询问是否允许使用摄像头和麦克风，请选择允许。",
  "error.insecure_page": "浏览器只允许 HTTPS 页面使用摄像头和麦克风。",
  "error.media_denied": "本页不能使用摄像头或麦克风。请在浏览器的网站设置中允许，然后重试。",
  "error.media_missing": "找不到这个摄像头或麦克风。", "error.media_busy": "摄像头或麦克风正被其他程序使用。请关闭该程序后重试。",
  "error.media_failed": "摄像头或麦克风无法工作。", "error.denied": "你的链接不允许在这里发言，请索取新的链接。",
  "error.conflict": "已有人用你的名字上台。", "error.unsupported": "边缘节点不支持此浏览器发送的格式。",
  "error.blocked": "你的网络不允许发送实时画面：到边缘节点的 UDP 和 TCP 都被拦截。请换一个网络，例如手机热点。",
  "error.other": "无法发送：{0}", tryAgain: "重试",
  live: "你已上台。", reconnecting: "连接中断，正在恢复…", left: "你已下台。", deviceEnded: "{0}已拔出或被收回。",

  theClass: "课堂", chat: "聊天", people: "成员", board: "白板", poll: "投票",
  write: "发消息给大家", message: "消息", send: "发送", closeChat: "关闭聊天", openChat: "打开聊天", chatClosed: "老师已关闭聊天",
  gap: "第 {0}–{1} 条消息已不再保存。", roomLeft: "已离开房间：{0}。", notDone: "未完成：{0}",
  muteAll: "全体静音", unmuteAll: "取消静音", here: "{0} 人在线", yourName: "你的名字",
  waitingHands: "举手的人", noHand: "没有人举手。", invite: "请上台", lowerTheirs: "放下",
  onStage: "台上", nobodyOnStage: "台上没有人。", offStage: "请下台", notYet: "还没到",
  groups: "分组", together: "全班在一起。", rooms: "组数", divide: "分组", callBack: "召回", group: "第 {0} 组", nobody: "没有人",
  yourGroup: "你的小组在 {0}：前往", mutedTeacher: "除台上的人外，全体静音。", muted: "老师已将全体静音。",
  handRaised: "{0}举手了。",
  page: "第 {0} 页", pageOf: "第 {0} 页，共 {1} 页", pageBack: "上一页", pageOn: "下一页", pen: "画笔颜色", wipe: "擦除",
  "color.0": "黑色", "color.1": "红色", "color.2": "绿色", "color.3": "黄色",
  question: "向大家提问", answers: "选项，用逗号分隔", ask: "提问", notAsked: "还没有提问。", newPoll: "新",
  oneAnswer: "1 个回答", manyAnswers: "{0} 个回答", closed: "已结束", closePoll: "结束", openPoll: "重新打开", removePoll: "移除",
};
