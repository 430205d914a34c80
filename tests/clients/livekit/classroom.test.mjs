// The classroom page and LiveKit's SDK share a room's roster and chat.

import assert from "node:assert/strict";
import { test } from "node:test";
import { browser, click, is, run } from "../../../web/client/test/classroom-page.mjs";
import { World } from "./world.mjs";

test("classroom", async (t) => {
  const world = await World.start(t, ["hk", "sg"]);

  await t.test("a locked chat stops a student's public text, but not a private one or the teacher's", async (t) => {
    const lock = (open) => world.longspan("message", "set", "art", "room", "room/chat", JSON.stringify({ open }), "--tenant", "school");
    for (const [name, role] of [["wu", "teacher"], ["ben", "student"]]) {
      await world.join(t, name, world.url("hk"), world.token("art", name, { role, roomJoin: undefined }));
    }
    await world.python('ben.write("before")');
    await world.becomes("wu.texts", [["ben", "before"]]);
    lock(false);
    // The edge has the lock once it has a later message.
    world.longspan("message", "send", "art", "chat", '{"text": "locked"}', "--tenant", "school");
    await world.becomes("[len(ben.texts), len(wu.texts)]", [1, 2]);
    await world.python('[await ben.write("after"), await ben.write("psst", destination_identities=["wu"]), await wu.write("quiet")]');
    await world.becomes("wu.texts[2:]", [["ben", "psst"]]);
    await world.becomes("ben.texts[1:]", [["wu", "quiet"]]);
  });

  await t.test("the teacher's page lists a LiveKit user at another edge, and mutes and removes her", async (t) => {
    const undo = [];
    t.after(() => Promise.all(undo.map((it) => it())));
    await world.join(t, "ghost", world.url("sg"), world.token("math", "ghost", { hidden: true }));
    await world.join(t, "anna", world.url("sg"), world.token("math", "anna"));
    const teacher = await browser(undo)(`${world.backbone.edge("hk").http}/classroom/math?as=teacher&token=${world.token("math", "li", { roomAdmin: true })}`);
    const act = (action) => click(teacher, `[data-member=anna] [data-action=${action}]`);
    const sends = '[it.name for it in ghost.room.remote_participants["anna"].track_publications.values()]';

    await click(teacher, "#tab-hands");
    await is(teacher, "she is listed by name", "seen('#members [data-member=anna] .name') === 'ANNA'");
    assert.equal(await run(teacher, "seen('[data-member=ghost]')"), null);
    await world.becomes("[it.name for it in anna.room.remote_participants.values()]", ["LI"]);

    await world.python('[await ghost.write("boo"), await anna.write("psst", destination_identities=["ghost"]), await anna.write("<b>hello")]');
    await is(teacher, "her message arrives", "document.querySelector('#messages').textContent.includes('<b>hello')");
    await click(teacher, "#tab-chat");
    await run(teacher, "document.querySelector('#text').value = 'welcome'");
    await click(teacher, "#compose button");
    await world.becomes("ghost.texts", [["anna", "psst"], ["anna", "<b>hello"], ["li", "welcome"]]);
    assert.doesNotMatch(world.longspan("message", "ls", "math", "--tenant", "school"), /psst|boo/);
    await click(teacher, "#tab-hands");

    await world.python("anna.publish()");
    await world.plays("ghost", "anna/audio", "anna/video");
    await act("mute");
    await world.becomes(sends, ["camera"]);
    await act("unmute");
    await world.becomes("list(anna.me.permissions.can_publish_sources)", []);
    await world.python("anna.speak()");
    await world.plays("ghost", "anna/audio");

    // The edges enforce this, also for those who are not on stage.
    await click(teacher, "#mute-all");
    await world.becomes(sends, ["camera"]);
    await world.becomes("sorted(ghost.me.permissions.can_publish_sources) == [rtc.TrackSource.SOURCE_CAMERA, rtc.TrackSource.SOURCE_SCREENSHARE]", true);
    await click(teacher, "#mute-all");
    for (const user of ["anna", "ghost"]) await world.becomes(`list(${user}.me.permissions.can_publish_sources)`, []);

    await act("manage");
    await click(teacher, "#expel");
    await world.becomes("anna.left", "PARTICIPANT_REMOVED");
    await is(teacher, "she is gone", "seen('#panel-hands [data-member=anna]') === null");
  });
});
