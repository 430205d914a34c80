// The classroom page in Chromium, with a teacher, a student and a latecomer.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone } from "../../backbone.mjs";
import { browser, click, DEVICES, is, run, say } from "../../classroom-page.mjs";
import { tokenOf } from "../../tokens.mjs";

test("a teacher, a student and a latecomer see the same hands, stage, board and poll", async () => {
  const backbone = await Backbone.start(["cn-shanghai", "hk", "sg"]);
  const undo = [() => backbone.stop()];
  try {
    const window = browser(undo);
    const open = (region, as) => window(`${backbone.edge(region).http}/classroom/math${as}`);
    const [teacher, student] = [await open("hk", "?as=teacher"), await open("sg", "")];
    assert.deepEqual(await run(student, "$('#more').click(); ['#room', '#edge', '#connection', '#diagnostics'].map(seen)"), [null, null, null, null], "a student has no operator's controls");

    await click(student, "#raise");
    await is(teacher, "the hand is in the teacher's list", "document.querySelectorAll('#hands li[data-member]').length === 1");
    assert.equal(await student.eval("getComputedStyle(document.getElementById('mute-all')).display"), "none");
    await click(teacher, "#mute-all");
    await is(student, "the student is muted", "!document.getElementById('rule').hidden");
    await is(teacher, "the teacher sees it", "document.getElementById('mute-all').textContent === 'Unmute all'");
    await click(teacher, "#hands li button");
    await is(student, "the student is on stage and may speak", "!!document.querySelector('#stage li[data-member] .me') && document.getElementById('rule').hidden");
    await is(teacher, "the hand is lowered", "document.querySelector('#hands li[data-member]') === null");

    await teacher.eval("document.getElementById('question').value = '2 + 2?'; document.getElementById('options').value = '1,500\\n4'; document.getElementById('ask').requestSubmit(); 1");
    await click(teacher, "#poll .option:nth-of-type(1)");
    await is(teacher, "her own answer is counted", "$('#poll .option').lastChild.textContent === '1'");
    await say(teacher, "Read <b>this</b>: https://a.test/x.");
    await is(student, "the link is a link", "$('#messages a')?.href === 'https://a.test/x' && $('#messages').textContent.includes('<b>this</b>')");
    await is(student, "the poll comes forward without its counts", "seen('#poll .option')?.trim() === '1,500' && seen('#poll-count') === 'new'");
    await click(student, "#poll .option:nth-of-type(2)");
    await is(student, "the counts follow the vote", "$('#poll .option').lastChild.textContent === '1'");
    await is(teacher, "the answer is counted", "document.querySelectorAll('#poll .option')[1]?.lastChild.textContent === '1'");

    await click(teacher, "#poll [data-key$=close]");
    await is(student, "the poll has ended with its result", "$('#poll .option').disabled && $('#poll').textContent.includes('2 votes')");

    // A stroke drawn with the pointer appears on the other page.
    await click(teacher, "#tab-board");
    await is(teacher, "the board is shown", "$('#board').clientWidth > 400");
    const [x, y, width] = await teacher.eval("(() => { const it = document.getElementById('board'); it.scrollIntoView(); const at = it.getBoundingClientRect(); return [at.left, at.top, at.width]; })()");
    const pointer = (type, at) => teacher.call("Input.dispatchMouseEvent", { type, button: "left", buttons: 1, clickCount: 1, x: x + at, y: y + at / 2 });
    await pointer("mousePressed", width / 4);
    for (let at = width / 4; at < width / 2; at += 8) await pointer("mouseMoved", at);
    await pointer("mouseReleased", width / 2);
    const strokes = async (count) => {
      for (const page of [teacher, student]) await is(page, `the board is in front with ${count} strokes`, `seen('#board') !== null && $('#board').dataset.strokes === '${count}'`);
    };
    await strokes(1);
    await click(teacher, "#eraser");
    for (const type of ["mousePressed", "mouseReleased"]) await pointer(type, width / 3);
    await strokes(0);
    await click(teacher, "#undo");
    await strokes(1);
    await click(teacher, "#page-on");
    await is(student, "the page is turned", "document.getElementById('page').dataset.page === '2' && document.getElementById('board').dataset.strokes === '0'");
    await is(teacher, "the teacher sees it turned", "document.getElementById('page').dataset.page === '2'");
    await click(teacher, "#page-back");
    await click(teacher, "#chat-rule");
    await is(student, "the chat is closed", "document.getElementById('text').disabled");

    const late = await open("sg", "");
    await is(late, "a late one sees the page, its stroke, the stage, the poll, the chat and its rule", `
      document.getElementById('page').dataset.page === '1' && document.getElementById('board').dataset.strokes === '1'
      && document.querySelectorAll('#stage li[data-member]').length === 1 && document.querySelectorAll('#poll .option').length === 2
      && document.getElementById('text').disabled && $('#messages').textContent.includes('Read')`);

    // Breakout rooms are opened for the present members, and closed again.
    await is(teacher, "three are here", "document.getElementById('here').textContent === '3 here'");
    await click(teacher, "#divide");
    const groupOf = (page) => is(page, "a student is moved", "/group=(math-[12])$/.exec(location.search)?.[1]");
    assert.notEqual(await groupOf(student), await groupOf(late));
    await is(teacher, "the teacher sees both groups filled", "document.querySelectorAll('#groups li').length === 2 && !document.getElementById('groups').textContent.includes('empty')");
    await click(teacher, "#divide");
    await is(student, "the class is called back", "document.getElementById('where').hidden");

    // The teacher's edge is killed, and the lesson continues.
    backbone.longspan("lab", "node", "kill", backbone.edge("hk").id);
    await click(teacher, "#chat-rule");
    await is(student, "the chat is open again", "!document.getElementById('text').disabled");
  } finally {
    for (const it of undo.reverse()) await it();
  }
});

test("with the documented tokens a student speaks, is muted and removed in a hidden tab, and speaks in a breakout room", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const { http, rtmp } = backbone.edge("hk");
  const window = browser(undo);
  const open = async (...member) => window(`${http}/classroom/math?token=${await tokenOf(backbone, ...member)}`, DEVICES);
  const [teacher, anna] = [await open("ms-li"), await open("anna")];
  const captures = (kinds) => is(anna, `she captures "${kinds}"`, `capturing() === "${kinds}"`);
  const [invite, remove] = ["#members [data-member=anna] button", "#stage [data-member=anna] [data-action=remove]"];

  // Invited without a raised hand, and removed before she has answered.
  await click(teacher, invite);
  await captures("audio,video");
  await anna.turn("minimized");
  await click(teacher, remove);
  await captures("");
  await anna.turn("normal");
  await is(anna, "the dialog is closed", "!$('#studio').open");

  await run(anna, "broken.video = 'NotReadableError'");
  await click(teacher, invite);
  await is(anna, "she is told about her camera", "seen('#studio-problem')?.includes('Camera is in use')");
  await click(anna, "#go");
  await is(teacher, "the teacher hears her, and is told why there is no video", `
    $('.tile[data-stream=anna] video.front')?.currentTime > 0 && seen('.tile .placeholder') === 'anna' && seen('.tile .warning').includes('Camera is in use')`);
  await is(teacher, "the teacher sees who is speaking", "!!$('.tile.speaking')");
  assert.deepEqual(await run(anna, "$('#more').click(); ['#mic', '#camera', '#share', '#devices', '#leave'].map(seen)"), ["Mute", "Start video", "Share screen", "Audio and video settings", "Leave stage"]);
  await run(anna, "broken.video = null");
  await click(anna, "#camera");
  await is(teacher, "the placeholder is gone", "seen('.tile .placeholder') === null");
  await click(anna, "#camera");
  await captures("audio");
  await say(anna, "hello");
  await is(teacher, "the message is there", "/^[^a-z]*annahello$/.test($('#messages').textContent)");
  await run(teacher, "window.isOld = true; location.reload()");
  await is(teacher, "after a reload there are the placeholder and the chat, once", "!window.isOld && seen('.tile .placeholder') === 'anna' && /^[^a-z]*annahello$/.test($('#messages').textContent)");

  await run(anna, "unplug('audio')");
  await is(anna, "another microphone takes over", "capturing() === 'audio' && seen('#sending').startsWith('Switched to another microphone')");
  await run(anna, "broken.audio = 'NotFoundError'; unplug('audio')");
  await is(anna, "she is warned if none is left", "seen('#warning') === 'Microphone is not connected.'");
  await run(anna, "broken.audio = null; navigator.mediaDevices.dispatchEvent(new Event('devicechange'))");
  await is(anna, "one that is plugged in is used", "capturing() === 'audio' && $('#warning').textContent === ''");
  await click(anna, "#devices");
  await click(anna, "#go");
  await is(anna, "the settings keep it", "capturing() === 'audio' && $('#warning').textContent === ''");

  const encoder = spawn("ffmpeg", ["-re", "-f", "lavfi", "-i", "testsrc2=size=160x90:rate=10", "-c:v", "libx264", "-preset", "veryfast", "-bf", "2", "-g", "10",
    "-pix_fmt", "yuv420p", "-f", "flv", `${rtmp}/live/math/lesson`], { stdio: "ignore" });
  undo.push(() => encoder.kill("SIGKILL"));
  for (const page of [anna, teacher]) await is(page, "the fallback from WebRTC is explained", "seen('#delayed')?.includes('B-frames')");

  await click(anna, "#share");
  await captures("audio,audio,video");
  await anna.turn("minimized");
  for (const [button, kinds] of [["#mute-all", "muted,muted,video"], ["[data-action=unmute]", "audio,audio,video"], ["[data-action=mute]", "muted,muted,video"], [remove, ""]]) {
    await click(teacher, button);
    await captures(kinds);
  }
  // Her timers do not run, so this takes the worker's.
  backbone.longspan("lab", "node", "restart", backbone.edge("hk").id);
  await say(teacher, "back");
  await is(anna, "the hidden page has reconnected", "$('#messages').textContent.includes('back')");
  await anna.turn("normal");

  // A reload stays in the group, and mute all does not reach a breakout room.
  await is(teacher, "both are here", "$('#here').textContent === '2 here'");
  await click(teacher, "#divide");
  await is(anna, "she is moved", "location.search.includes('group=')");
  await run(anna, "window.isOld = true; location.reload()");
  await is(anna, "she is still there", "!window.isOld && seen('#where')?.startsWith('You are in')");
  await click(anna, "#teach");
  await click(anna, "#go");
  await is(anna, "she speaks in her group", "seen('#sending') === 'You are on stage.' && capturing() === 'audio,video'");
  await say(anna, "among us");
  await is(teacher, "the main room gets nothing of it", "$('#messages .group')?.hidden && !$('.tile[data-stream^=anna]')");
  await click(teacher, "#groups a");
  await is(teacher, "the teacher visits the group", "$('.tile[data-stream^=anna] video.front')?.currentTime > 0 && seen('#messages .group')?.includes('among us')");
  const ben = await open("anna", "ben");
  await click(ben, "#where");
  await is(teacher, "a latecomer takes a seat in the smaller group", "$('#groups li:last-child').textContent.includes('ben')");
  await say(ben, "alone here");
  await is(ben, "he has only his group's chat", "$('#messages').textContent.includes('alone here') && !$('#messages .unsent') && !$('#messages').textContent.includes('among us')");
  await run(teacher, "$('#question').value = '2 + 2?'; $('#options').value = '4\\n5'; $('#ask').requestSubmit()");
  for (const student of [anna, ben]) await click(student, "#poll .option");
  await is(anna, "she gets the totals", "$('#poll .option').lastChild.textContent === '2'");
  await anna.turn("minimized");
  await click(teacher, "#divide");
  await captures("");
});
