// All texts of the classroom. {0}, {1} … are filled in.

export const english = {
  room: "Room", programme: "Programme", from: "Watch from", dashboard: "Dashboard", language: "Language", iAm: "I am", guest: "guest {0}",
  student: "a student", teacher: "the teacher", edgeDown: "down",
  needsToken: "Open this page with the address that was printed, which carries the admin token, or sign in to the dashboard.",
  noRoom: "No room is open.", noEdge: "No edge is up.",

  stage: "Stage", nothing: "Nothing is on yet. It begins by itself.", waiting: "Waiting for the picture ({0}).",
  tap: "Tap to play.", unsupported: "This browser cannot play {0}.", restarting: "The browser stopped playing ({0}). It is tried again.",
  stalled: "The connection broke. It is being restored…", refused: "No picture: {0}",
  tapSound: "Tap for sound", mute: "Mute", unmute: "Unmute",
  you: "{0} (you)", screenOf: "{0}: screen", coming: "{0} is coming on stage…", enlarge: "Enlarge {0}", shrink: "Show all equally",

  path: "Way of the picture", pathTo: "{0}, {1} ms", details: "Connection", delay: "End to end", buffer: "of it, in this player",
  pathDelay: "Path, one way", edge: "From the edge", transport: "Over", generation: "Generation",
  pathLabel: "The nodes that the picture crosses, its origin first", log: "Switches of path and edge, the newest first", map: "Regions and the path of the picture",
  movedBecause: "Watching from {0} now instead of {1} ({2})", newOrigin: "The publisher is at {0} now (generation {1})",

  controls: "What you can do", raise: "Raise hand", lower: "Lower hand", mic: "Microphone", camera: "Camera", shareScreen: "Share screen", devices: "Camera and microphone", use: "Use these", leave: "Leave the stage",
  micOff: "Your microphone is off.", micOn: "Your microphone is on.", cameraOff: "Your camera is off.", cameraOn: "Your camera is on.",
  teach: "Go on stage", back: "Back on stage",
  invited: "You are called on stage", teachTitle: "Check your picture and your sound", studioHint: "Everybody in the room will see and hear you.",
  chooseCamera: "Camera", chooseMic: "Microphone", noCamera: "No camera", level: "Level of your microphone", start: "Go on stage now", notNow: "Not now",
  asking: "The browser asks whether this page may use your camera and microphone. Allow it.",
  "error.insecure_page": "Browsers give camera and microphone to pages over HTTPS only.",
  "error.media_denied": "This page may not use your camera or microphone. Allow it in the browser's settings for this page, then try again.",
  "error.media_missing": "There is no such camera or microphone.", "error.media_busy": "Another program uses the camera or the microphone. Close it, then try again.",
  "error.media_failed": "Camera or microphone do not work.", "error.denied": "Your link does not let you speak here. Ask for another one.",
  "error.conflict": "Somebody else is on stage under your name.", "error.unsupported": "The edge does not take what this browser sends.",
  "error.blocked": "Your network lets no live picture out: UDP and TCP to the edge are blocked. Another network, such as a phone's, helps.",
  "error.other": "You cannot be sent: {0}", tryAgain: "Try again",
  live: "You are on stage.", reconnecting: "Your connection broke. It is being restored…", left: "You are off the stage.", deviceEnded: "{0} was unplugged or taken away.",

  theClass: "The class", chat: "Chat", people: "People", board: "Board", poll: "Poll",
  write: "Write to the room", message: "Message", send: "Send", closeChat: "Close chat", openChat: "Open chat", chatClosed: "The teacher has closed the chat",
  gap: "Messages {0}–{1} are no longer held.", roomLeft: "The room is left: {0}.", notDone: "Not done: {0}",
  muteAll: "Mute all", unmuteAll: "Unmute all", here: "{0} here", yourName: "Your name",
  waitingHands: "Raised hands", noHand: "No hand is raised.", invite: "To the stage", lowerTheirs: "Lower",
  onStage: "On stage", nobodyOnStage: "Nobody is on stage.", offStage: "Off the stage", notYet: "not there yet",
  groups: "Groups", together: "The class is together.", rooms: "Rooms", divide: "Divide", callBack: "Call back", group: "Group {0}", nobody: "nobody",
  yourGroup: "Your group works in {0}: go there", mutedTeacher: "Everybody is muted but who is on stage.", muted: "The teacher has muted everybody.",
  handRaised: "{0} raises a hand.",
  page: "Page {0}", pageOf: "Page {0} of {1}", pageBack: "The page before", pageOn: "The next page", pen: "Colour of the pen", wipe: "Wipe",
  "color.0": "black", "color.1": "red", "color.2": "green", "color.3": "yellow",
  question: "A question to all", answers: "Answers, with commas between", ask: "Ask", notAsked: "Nothing is asked.", newPoll: "new",
  oneAnswer: "1 answer", manyAnswers: "{0} answers", closed: "closed", closePoll: "Close", openPoll: "Open again", removePoll: "Remove",
};
export type Key = keyof typeof english;
