//! The API for `longspan lab`: faults of nodes and links, which only the process that started the nodes can
//! cause. `up` serves it on loopback with the operator's token, a lab on a Unix socket that only its user can
//! open.

use std::{net::SocketAddr, path::Path as FilePath, sync::Arc};

use axum::{
    Json, Router,
    extract::{Path, Request, State},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use longspan_lab::world::{Change, ChangeError, POLL, World};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

use crate::failure::{Failure, Kind, Outcome, hint};

/// An action on the process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Freeze,
    /// SIGCONT.
    Thaw,
    /// Stops the process if it runs, and starts it again.
    Restart,
}

/// An emulated network with processes: that of `up`, or a lab.
pub trait EmulatedNetwork: Send + Sync + 'static {
    /// All processes, as `longspan lab node ls` prints them.
    fn nodes(&self) -> Vec<Value>;
    /// Performs the action and waits until it is done.
    fn run_action(&self, id: &str, action: Action) -> impl Future<Output = Outcome> + Send;
    /// The current network.
    fn world(&self) -> World;
    /// Changes the network.
    fn change(&self, change: &Change) -> Outcome;
    /// Traffic counters of each direction, if there are any.
    fn traffic(&self) -> Option<Value> {
        None
    }
}

/// A file with the emulated network, which all nodes watch.
#[derive(Debug)]
pub struct WorldFile {
    path: std::path::PathBuf,
    world: Mutex<World>,
}

impl WorldFile {
    /// Reads the file. Only this process changes it later.
    pub fn open(path: &FilePath) -> Outcome<WorldFile> {
        Ok(WorldFile {
            path: path.to_owned(),
            world: Mutex::new(World::read(path).map_err(Failure::failed)?),
        })
    }

    /// The current network.
    pub fn world(&self) -> World {
        let world = self.world.lock();
        world.clone()
    }

    /// Applies a change and writes the file, or does neither.
    pub fn change(&self, change: &Change) -> Outcome {
        let mut current = self.world.lock();
        if let Some(net) = change.net.as_ref().filter(|net| !current.has_net(net)) {
            return Err(Failure::not_found(format!(
                "network {net} not found; see longspan up --nets"
            )));
        }
        let mut world = current.clone();
        let applied = world.apply(change);
        applied.map_err(|error| change_failure(&current, &error))?;
        world.write(&self.path).map_err(Failure::failed)?;
        *current = world;
        Ok(())
    }
}

/// Serves the API on a TCP address, for clients with the token, until `shutdown`.
pub async fn serve(
    address: SocketAddr,
    token: String,
    emulated: Arc<impl EmulatedNetwork>,
    shutdown: CancellationToken,
) -> Outcome {
    let listener = TcpListener::bind(address).await.map_err(|error| {
        Failure::failed(format!(
            "cannot listen on {address} (longspan lab): {error}"
        ))
    })?;
    let token: Arc<str> = token.into();
    let router = router(emulated).layer(middleware::from_fn_with_state(token, authorize));
    tokio::spawn(async move {
        let served = axum::serve(listener, router)
            .with_graceful_shutdown(shutdown.cancelled_owned())
            .await;
        if let Err(error) = served {
            eprintln!("longspan up: the listener for longspan lab failed: {error}");
        }
    });
    Ok(())
}

/// Serves the API on a Unix socket for the rest of the process.
pub fn serve_unix(path: &FilePath, router: Router) -> Outcome {
    let failed = |error: std::io::Error| {
        Failure::failed(format!("cannot listen on {}: {error}", path.display()))
    };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(failed)?;
    tokio::spawn(async move {
        if let Err(error) = axum::serve(listener, router).await {
            eprintln!("longspan lab: the control socket failed: {error}");
        }
    });
    Ok(())
}

/// The routes that every emulated network has.
pub fn router<E: EmulatedNetwork>(emulated: Arc<E>) -> Router {
    Router::new()
        .route("/nodes", get(nodes::<E>))
        .route("/nodes/{id}/{action}", post(run_action::<E>))
        .route("/links", get(links::<E>).post(change::<E>))
        .with_state(emulated)
}

async fn authorize(State(token): State<Arc<str>>, request: Request, next: Next) -> Response {
    let given = request
        .headers()
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.strip_prefix("Bearer "));
    let same = given.is_some_and(|given| {
        aws_lc_rs::constant_time::verify_slices_are_equal(given.as_bytes(), token.as_bytes())
            .is_ok()
    });
    if same {
        next.run(request).await
    } else {
        let body =
            json!({ "error": "unauthorized", "message": "the admin token is missing or invalid" });
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        (StatusCode::UNAUTHORIZED, challenge, Json(body)).into_response()
    }
}

/// A [`Failure`] as HTTP response.
pub struct ErrorResponse(Failure);

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let (status, slug) = match self.0.kind {
            Kind::Failed | Kind::Unconfirmed => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
            Kind::Usage => (StatusCode::BAD_REQUEST, "bad_request"),
            Kind::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            Kind::Refused => (StatusCode::CONFLICT, "refused"),
        };
        let body = json!({ "error": slug, "message": self.0.to_string() });
        (status, Json(body)).into_response()
    }
}

impl From<Failure> for ErrorResponse {
    fn from(failure: Failure) -> ErrorResponse {
        ErrorResponse(failure)
    }
}

/// The result of a request.
pub type Answer = Result<Json<Value>, ErrorResponse>;

async fn nodes<E: EmulatedNetwork>(State(emulated): State<Arc<E>>) -> Json<Value> {
    Json(emulated.nodes().into())
}

async fn run_action<E: EmulatedNetwork>(
    State(emulated): State<Arc<E>>,
    Path((id, name)): Path<(String, String)>,
) -> Answer {
    let (action, done) = match name.as_str() {
        "kill" => (Action::Kill, "killed"),
        "stop" => (Action::Freeze, "stopped"),
        "continue" => (Action::Thaw, "continued"),
        "restart" => (Action::Restart, "restarted"),
        _ => return Err(Failure::not_found(format!("unknown node action {name}")).into()),
    };
    // In a task of its own: if the client disconnects, a restart still completes.
    let node = id.clone();
    let result = tokio::spawn(async move { emulated.run_action(&node, action).await });
    result
        .await
        .map_err(|error| Failure::failed(error.to_string()))??;
    Ok(Json(json!({ "node": id, "done": done })))
}

async fn links<E: EmulatedNetwork>(State(emulated): State<Arc<E>>) -> Json<Value> {
    let world = emulated.world();
    let ms = |delay: std::time::Duration| delay.as_secs_f64() * 1_000.0;
    let links = world.links.iter().map(|link| {
        json!({ "from": link.from, "to": link.to, "net": link.net, "one_way_ms": ms(link.one_way), "profile": link.profile })
    });
    let links: Value = links.collect();
    let mut answer = json!({ "links": links, "faults": world.faults });
    if let Some(traffic) = emulated.traffic() {
        answer["carried"] = traffic;
    }
    Json(answer)
}

async fn change<E: EmulatedNetwork>(
    State(emulated): State<Arc<E>>,
    Json(change): Json<Change>,
) -> Answer {
    emulated.change(&change)?;
    // Nodes poll the world file, and the caller's next step expects the change.
    tokio::time::sleep(2 * POLL).await;
    let Change {
        from,
        to,
        net,
        one_way,
        fault,
    } = change;
    Ok(Json(json!({
        "from": from,
        "to": to,
        "net": net,
        "one_way": one_way,
        "restored": fault.is_none(),
    })))
}

/// Converts the error of a change, with a suggestion for unknown names.
pub fn change_failure(world: &World, error: &ChangeError) -> Failure {
    match error {
        ChangeError::Unknown(name) => {
            let names = world.names();
            let hint = hint(name, names.iter().map(String::as_str));
            Failure::not_found(format!("{error}{hint}"))
        }
        ChangeError::Nothing { .. } => Failure::not_found(error),
        ChangeError::Value(_) => Failure::usage(error),
        ChangeError::Full => Failure::refused(error),
    }
}

#[cfg(test)]
mod tests {
    use longspan_lab::{
        matrix::{Matrix, Split},
        wan::Profile,
        world::{Effect, Everywhere},
    };

    use super::*;

    #[test]
    fn a_change_is_written_or_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("world.json");
        let regions = ["cn-shanghai", "hk"].map(|name| name.parse().expect("a region"));
        let everywhere = Everywhere::Same(Profile::clean());
        let matrix = Matrix::bundled();
        let world = World::of_regions(&matrix, Split::Half, &everywhere, &regions, 1);
        world.write(&path).expect("written");
        let file = WorldFile::open(&path).expect("a world");
        file.change(&Change::cut("cn-shanghai", "hk")).expect("cut");
        let written = World::read(&path).expect("a world");
        assert_eq!(written.faults.len(), 2);
        assert_eq!(file.world(), written);

        let error = file.change(&Change::cut("cn-shangai", "hk"));
        let error = error.expect_err("refused");
        assert_eq!(error.kind, Kind::NotFound);
        let text = error.to_string();
        assert!(text.contains("did you mean cn-shanghai"), "{text}");
        let error =
            file.change(&Change::cut("cn-shanghai", "hk").over("line".parse().expect("a net")));
        assert_eq!(error.expect_err("refused").kind, Kind::NotFound);
        let wrong = Effect {
            rate_bits: Some(0),
            ..Effect::default()
        };
        let error = file.change(&Change::fault("hk", "cn-shanghai", wrong));
        assert_eq!(error.expect_err("refused").kind, Kind::Usage);
        let restore = Change::restore("hk", "cn-shanghai");
        file.change(&restore).expect("restored");
        let error = file.change(&restore).expect_err("nothing is there");
        assert_eq!(error.kind, Kind::NotFound);
    }
}
