//! The message of `longspan up` once everything is ready.

use std::{
    io::{Write, stdout},
    net::IpAddr,
    path::Path,
};

use longspan_command::{
    Failure, Outcome,
    local::{
        data_dir::RunningUp,
        files::{SAMPLE, reachable},
        plan::Plan,
    },
};
use longspan_proto::user_token::Role;
use serde::Serialize;

use crate::token;

/// Lifetime in seconds of the token in the page URL, if rooms need one: a day.
const PAGE_TOKEN: u64 = 24 * 3_600;

/// The message as JSON.
#[derive(Debug, Serialize)]
pub struct Ready {
    ready: bool,
    controller: String,
    dashboard: String,
    admin_token: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    sample: Option<Sample>,
    regions: Vec<Region>,
    /// Query string for URLs of the sample room: a token, if rooms need one.
    #[serde(skip)]
    access: String,
}

#[derive(Debug, Serialize)]
struct Sample {
    room: String,
    stream: String,
    page: String,
}

#[derive(Debug, Serialize)]
struct Region {
    region: String,
    relay: Relay,
    edge: Edge,
}

#[derive(Debug, Serialize)]
struct Relay {
    id: String,
    quic: String,
    admin: String,
}

#[derive(Debug, Serialize)]
struct Edge {
    id: String,
    http: String,
    rtmp: String,
    admin: String,
}

/// Further values of the text message.
pub struct TextOptions<'a> {
    /// Rooms need no token.
    pub open: bool,
    /// Address of the listeners for users.
    pub listen: IpAddr,
    /// Name of the network profile.
    pub everywhere: &'a str,
    /// The data directory.
    pub data: &'a Path,
    /// The command line of this program.
    pub command: &'a str,
}

impl Ready {
    /// `open`: rooms need no token.
    pub fn new(
        plan: &Plan,
        running: &RunningUp,
        users: IpAddr,
        sample: bool,
        open: bool,
    ) -> Outcome<Ready> {
        let regions: Vec<Region> = plan
            .regions
            .iter()
            .map(|area| Region {
                region: area.region.to_string(),
                relay: Relay {
                    id: area.relay.id.to_string(),
                    quic: area.relay.quic.to_string(),
                    admin: format!("http://{}", area.relay.admin),
                },
                edge: Edge {
                    id: area.edge.id.to_string(),
                    http: format!("http://{}", reachable(area.edge.http, users)),
                    rtmp: format!("rtmp://{}", reachable(area.edge.rtmp, users)),
                    admin: format!("http://{}", area.edge.admin),
                },
            })
            .collect();
        let (room, stream) = SAMPLE;
        let access = if open {
            String::new()
        } else {
            let grant = token::Grant {
                class: None,
                room,
                identity: "up",
                name: None,
                role: Some(Role::Teacher),
                publish: false,
                admin: false,
                seconds: PAGE_TOKEN,
                tenant: None,
            };
            format!("?token={}", token::mint(&running.jwt_keys, None, &grant)?)
        };
        let sample = sample.then(|| Sample {
            room: room.to_owned(),
            stream: stream.to_owned(),
            page: format!("{}/classroom/{room}{access}", far(&regions).edge.http),
        });
        Ok(Ready {
            ready: true,
            controller: format!("http://{}", plan.controllers[0].grpc),
            dashboard: running.dashboard.clone(),
            admin_token: running.admin_token.clone(),
            sample,
            regions,
            access,
        })
    }

    /// Prints one line of JSON.
    pub fn print_json(&self) -> Outcome {
        let line = serde_json::to_string(self).map_err(Failure::failed)?;
        print(&format!("{line}\n"))
    }

    /// Prints the text.
    pub fn print_text(&self, options: &TextOptions<'_>) -> Outcome {
        let (first, far) = (&self.regions[0], far(&self.regions));
        let access = &self.access;
        // If rooms need a token, the page has one for the sample room only, so the example publishes there.
        let (at, publish) = match options.open {
            true => (String::new(), "class/teacher".to_owned()),
            false => (
                format!("&room={}", SAMPLE.0),
                format!("{}/camera", SAMPLE.0),
            ),
        };
        let mut text = String::new();
        let mut line =
            |label: &str, value: String| text.push_str(&format!("  {label:<10}{value}\n"));
        line(
            "page",
            format!(
                "{}lesson{access}#token={}{at}",
                self.dashboard, self.admin_token
            ),
        );
        line(
            "dashboard",
            format!("{}#token={}", self.dashboard, self.admin_token),
        );
        line(
            "publish",
            format!(
                "ffmpeg -re -f lavfi -i testsrc2=size=640x360:rate=30 -f lavfi -i sine -c:v libx264 -g 60 -pix_fmt yuv420p -c:a aac -f flv '{}/live/{publish}{access}'",
                first.edge.rtmp
            ),
        );
        line(
            "watch",
            format!("ffplay '{}/live/{publish}.flv{access}'", far.edge.http),
        );
        let command = options.command;
        line("inspect", format!("{command} node ls; {command} link ls"));
        if let [a, b, ..] = &self.regions[..] {
            let (a, b) = (&a.region, &b.region);
            line(
                "degrade",
                format!("{command} lab link degrade {a} {b} --delay 300ms"),
            );
        }
        line("stop", "Ctrl-C".to_owned());
        let regions: Vec<&str> = self
            .regions
            .iter()
            .map(|region| region.region.as_str())
            .collect();
        let rooms = if options.open {
            if options.listen.is_loopback() {
                "Rooms are open: any local user can join without a token.".to_owned()
            } else {
                format!("ROOMS ARE OPEN to anyone who can reach {}.", options.listen)
            }
        } else {
            format!(
                "Rooms require a token: {} key token --room ROOM --role student",
                options.command
            )
        };
        print(&format!(
            "Longspan is up: {} (profile {}), data in {}\n{rooms}\n\n{text}",
            regions.join(", "),
            options.everywhere,
            options.data.display()
        ))
    }
}

/// Singapore, where the sample lesson is watched, or the last region.
fn far(regions: &[Region]) -> &Region {
    let far = regions.iter().find(|region| region.region == "sg");
    far.unwrap_or(&regions[regions.len() - 1])
}

fn print(text: &str) -> Outcome {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(|error| Failure::failed(format!("cannot write to standard output: {error}")))
}
