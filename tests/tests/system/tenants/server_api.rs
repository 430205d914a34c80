//! Permissions in LiveKit's server API. Its SDKs are tested in the share `livekit`.

use longspan_proto::user_token::LEEWAY;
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
        self.school.sign(&self.admin_claims(user))
    }

    fn admin_claims(&self, user: Option<&str>) -> Value {
        let mut claims = claims("math", "");
        (claims["sub"], claims["iss"]) = (user.into(), self.school.key["id"].clone());
        claims["video"] = json!({"room": "math", "roomAdmin": true, "roomCreate": true});
        claims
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
async fn every_state_of_a_token_is_checked_and_the_audit_log_names_users() {
    let class = Class::start().await;
    let before_removal = class.admin(Some("wu"));
    class.participant("remove math wu");
    class.participant("ban math eve --ttl 1h");
    let mut expired = class.admin_claims(Some("ma"));
    expired["exp"] = json!(expired["iat"].as_f64().unwrap() as u64 - LEEWAY - 1);
    let operator = Api::admin(&class.backbone);
    let south = School::create(&operator, "south").await;
    let mut foreign = class.admin_claims(Some("ma"));
    let forged = south.sign(&foreign);
    (foreign["iss"], foreign["tenant"]) = (south.key["id"].clone(), json!("north"));
    let mut other_room = class.admin_claims(Some("ma"));
    other_room["video"] = json!({"room": "art", "roomAdmin": true});
    let with_role = |role: &str| {
        let mut claims = class.admin_claims(Some("ma"));
        claims["video"] = json!({"room": "math", "role": role});
        class.school.sign(&claims)
    };
    for (role, status) in [("assistant", 200), ("student", 403), ("host", 403)] {
        assert_eq!(class.call(&with_role(role), "GetParticipant").await, status);
    }
    for (state, token, status) in [
        ("an operator's", operator.token, 401),
        ("forged", forged, 401),
        ("expired", class.school.sign(&expired), 401),
        ("removed", before_removal, 403),
        ("banned", class.admin(Some("eve")), 403),
        ("another room's", class.school.sign(&other_room), 403),
        ("without --server-api", south.sign(&foreign), 403),
    ] {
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
            assert_eq!(
                class.call(&token, method).await,
                status,
                "{state}: {method}"
            );
        }
    }
    // Another tenant's key reaches only its own room of that name.
    let allow = format!("key set {} --server-api", text(&south.key["id"]));
    run(&class.backbone, &allow);
    assert_eq!(
        class.call(&south.sign(&foreign), "GetParticipant").await,
        404
    );
    class.participant("forbid math ma audio");
    let muted = class.admin(Some("ma"));
    assert_eq!(class.call(&muted, "GetParticipant").await, 200);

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

mod soak {
    use super::*;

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
}
