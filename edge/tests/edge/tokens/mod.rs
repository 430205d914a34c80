//! Every route against every state of a token (docs/developer/tokens.md, "The check").

mod request;
mod routes;
mod school;

use futures_util::future::join_all;
use longspan_edge::Limits;
use longspan_tests::TIMEOUT;

use self::{
    request::Form,
    routes::{Kind, Route},
    school::{School, State},
};
use super::client::{get, get_once_there, publish};

/// The status with the error's slug, and a part of its message. `None`: the request passes.
fn refusal(route: &Route, state: State) -> Option<(&'static str, &'static str)> {
    Some(match (state, route.kind) {
        (_, Kind::NoToken) => return None,
        (State::Missing, Kind::ServerApi) => ("401 unauthenticated", "is required"),
        (_, Kind::ServerApi) | (State::OtherRoom, Kind::Livekit) => return None,
        (State::Missing, _) => ("401 token_missing", "is required"),
        (State::ApiToken, _) => ("401 token_invalid", "cannot be parsed"),
        (State::Forged, _) => ("401 token_invalid", "signature"),
        (State::RevokedKey, _) => ("401 token_invalid", "is unknown"),
        (State::LongExpired, _) => ("401 token_invalid", "expired"),
        (_, Kind::Worker) => ("403 forbidden", "video.agent"),
        (State::Expired, _) => ("401 token_invalid", "expired"),
        (State::UnknownRole, _) => ("401 token_invalid", "unknown role"),
        (State::Removed, _) => ("403 removed", "removed"),
        (State::Banned | State::BannedAtOtherTenant, _) => ("403 banned", "banned"),
        (State::OtherRoom, _) => ("403 forbidden", "for the room"),
        (State::OtherTenant, _) => ("403 forbidden", "for the tenant"),
        (State::Muted, Kind::Publisher) => ("403 muted", "moderator"),
        (State::Student, Kind::Publisher) => ("403 forbidden", "canPublish"),
        (State::PublishingStudent, Kind::Publisher) => ("403 forbidden", "only the streams"),
        // Steering does not know what will be published.
        (State::OnlyScreen, Kind::Publisher) if route.success != "307" => {
            ("403 forbidden", "canPublishSources")
        }
        (State::Student | State::PublishingStudent, Kind::Admin) => ("403 forbidden", "roomAdmin"),
        (
            State::Valid
            | State::Muted
            | State::Student
            | State::PublishingStudent
            | State::OnlyScreen,
            _,
        ) => return None,
    })
}

/// Whether a response is this refusal, or else the route's success. RTMP has only the message.
fn is_expected(route: &Route, response: &str, refusal: Option<(&str, &str)>) -> bool {
    match refusal {
        None => response.starts_with(&route.success),
        Some((_, message)) if route.method == "RTMP" => response.contains(message),
        Some((status, message)) => response.starts_with(status) && response.contains(message),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_checks_every_state_of_a_token() {
    let school = School::start(Limits::default()).await;
    let _other_tenants_room = school.moderate().await;
    let (edge, token) = (&school.edge, State::Valid.token());
    let _teacher = publish(&edge.rtmp(&format!("math/teacher?token={token}")));
    get_once_there(edge, &format!("/hls/math/teacher/index.m3u8?token={token}")).await;

    let mut wrong = Vec::new();
    for route in routes::all() {
        let states = match route.kind {
            Kind::NoToken => &[State::Missing],
            _ => State::ALL,
        };
        for &state in states {
            for &form in Form::accepted_by(&route, state) {
                let response = school.request(&route, &state.token(), form).await;
                if !is_expected(&route, &response, refusal(&route, state)) {
                    wrong.push(format!("{route:?}, {state:?}, {form:?}: {response}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Asserts that each of the routes refuses a valid token in this way.
async fn assert_refused(
    school: &School,
    routes: impl Iterator<Item = Route>,
    refusal: (&str, &str),
) {
    let token = State::Valid.token();
    let routes = routes
        .filter(|route| !matches!(route.kind, Kind::NoToken | Kind::ServerApi | Kind::Worker));
    let checks = routes.map(async |route| {
        let response = school.request(&route, &token, Form::Query("token")).await;
        (!is_expected(&route, &response, Some(refusal))).then(|| format!("{route:?}: {response}"))
    });
    let wrong = Vec::from_iter(join_all(checks).await.into_iter().flatten());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_that_cannot_follow_the_bans_of_a_further_room_only_steers() {
    let mut limits = Limits::default();
    limits.streams.rooms = 0;
    let school = School::start(limits).await;
    let steers = |path: &str| path.starts_with("/go/") || path == "/settings/regions";
    let routes =
        routes::all().filter(|route| !steers(route.path) && !route.path.ends_with("{session}"));
    assert_refused(&school, routes, ("503 too_many_rooms", "limits.rooms")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_forwarded_to_the_controller_before_the_bans_have_arrived() {
    let school = School::start(Limits::default()).await;
    school.edge.controller.withhold_rooms();
    let routes = routes::all().filter(|route| route.success == "forwarded");
    assert_refused(&school, routes, ("503 unavailable", "cannot check")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waits_for_the_state_of_its_room_is_checked_against_it() {
    let mut limits = Limits::default();
    limits.streams.room_wait = TIMEOUT;
    let school = School::start(limits).await;
    school.edge.controller.withhold_rooms();
    let token = State::Banned.token();
    let ask = async |path| get(&school.edge, &format!("{path}?token={token}")).await;
    let waiting = join_all(["/rooms/math", "/hls/math/teacher/index.m3u8"].map(&ask));
    let (answers, _) = tokio::join!(biased; waiting, async {
        // A probe is answered when the check has stopped waiting.
        assert_eq!(ask("/playback/math/teacher").await.status, 200);
        school.moderate().await
    });
    for answer in answers {
        assert_eq!(answer.json()["error"], "banned");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webrtc_session_takes_no_stream_of_another_tenant() {
    let school = School::start(Limits::default()).await;
    // Nobody is banned in this test, so the token is valid for its own tenant.
    let token = State::BannedAtOtherTenant.token();
    for route in routes::all().filter(|route| route.method == "PUT") {
        let response = school.request(&route, &token, Form::Header).await;
        assert!(response.starts_with("403 forbidden"), "{response}");
    }
}
