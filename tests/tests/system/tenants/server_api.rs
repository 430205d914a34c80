//! Permissions in LiveKit's server API. Its SDKs are tested in the share `livekit`.

use longspan_tests::{eventually, process::Process};

use super::*;
use crate::{
    kit::media,
    system::recording::{items, run, text},
};

/// A class whose teacher, `li`, publishes.
struct Class {
    teacher: Option<Process>,
    school: School,
    backbone: Backbone,
}

impl Class {
    async fn start() -> Class {
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
        let school = School::create(&Api::admin(&backbone), "north").await;
        run(
            &backbone,
            &format!("key set {} --server-api", text(&school.key["id"])),
        );
        let (rtmp, token) = (backbone.region("hk").rtmp, school.teacher("math", "li"));
        let teacher = Some(media::publish(
            &format!("{rtmp}/live/math/li?token={token}"),
            None,
        ));
        let class = Class {
            teacher,
            school,
            backbone,
        };
        eventually("the teacher publishes", async || {
            class.call(&class.admin(None), "GetParticipant").await == 200
        })
        .await;
        class
    }

    /// The token of a user, or of a server.
    fn admin(&self, user: Option<&str>) -> String {
        let mut claims = claims("math", "");
        (claims["sub"], claims["iss"]) = (user.into(), self.school.key["id"].clone());
        claims["video"] = json!({"room": "math", "roomAdmin": true, "roomCreate": true});
        self.school.sign(&claims)
    }

    /// Calls a method about the teacher, and returns the status.
    async fn call(&self, token: &str, method: &str) -> u16 {
        let edge = Api {
            base: self.backbone.region("hk").http,
            token: token.to_owned(),
        };
        let body = json!({"room": "math", "identity": "li", "permission": {"can_publish": true}});
        edge.post_to(&format!("/twirp/livekit.RoomService/{method}"), body)
            .await
            .0
    }

    fn participant(&self, line: &str) {
        run(
            &self.backbone,
            &format!("participant {line} --tenant north"),
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_banned_or_removed_administrator_is_refused_and_the_audit_log_names_users() {
    let class = Class::start().await;
    let before_removal = class.admin(Some("wu"));
    class.participant("remove math wu");
    class.participant("ban math eve --ttl 1h");
    for token in [before_removal, class.admin(Some("eve"))] {
        for method in [
            "ListParticipants",
            "GetParticipant",
            "UpdateParticipant",
            "RemoveParticipant",
            "MutePublishedTrack",
            "SendData",
            "UpdateRoomMetadata",
            "DeleteRoom",
        ] {
            assert_eq!(class.call(&token, method).await, 403, "{method}");
        }
    }

    assert_eq!(
        class
            .call(&class.admin(Some("wu")), "RemoveParticipant")
            .await,
        200
    );
    let audit = class.backbone.api("/api/v1/audit?limit=3").await;
    let owners = Vec::from_iter(
        items(&audit)
            .iter()
            .map(|record| text(&record["what"]["owner"])),
    );
    assert_eq!(
        owners[..2],
        ["user:wu"; 2],
        "the removal and the call: {audit}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_end_with_a_class_that_ends_by_itself_and_a_ban_does_not() {
    let mut class = Class::start().await;
    let (edge, token) = (
        class.backbone.region("hk").http,
        class.school.teacher("math", "li"),
    );
    assert_eq!(
        class.call(&class.admin(None), "UpdateParticipant").await,
        200
    );
    class.participant("forbid math eve messages");
    class.participant("ban math eve --ttl 1h");
    assert!(
        !Socket::join(&edge, "math", &token)
            .await
            .unwrap()
            .chats()
            .await
    );

    class.teacher = None;
    eventually("the class ends", async || {
        let events = class.school.api.get("/rooms/math/events").await;
        items(&events["events"])
            .iter()
            .any(|event| event["type"] == "room.ended")
    })
    .await;
    assert!(
        Socket::join(&edge, "math", &token)
            .await
            .unwrap()
            .chats()
            .await
    );
    let banned = class.school.student("math", "eve");
    assert_eq!(Socket::refusal(&edge, "math", &banned).await, "banned");
}
