//! A WebSocket chat with rooms and presence, on any number of instances.
//!
//! Start three instances with `ROOMS_HTTP=127.0.0.1:8081 cargo run -p rgroups --example rooms` (and 8082,
//! 8083), and open `http://127.0.0.1:8081/?room=lobby&user=ada` on each. With `ROOMS_VOTERS=1`, one is enough.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::response::{Html, Response};
use axum::routing::get;
use rgroups::topic::{Item, Overflow};
use rgroups::{Channel, Config, MapReplica};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The largest message of a browser, in bytes.
const MAX_MESSAGE_LEN: usize = 4_096;

/// What a browser receives.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Update {
    Said {
        user: String,
        text: String,
    },
    Online(BTreeSet<String>),
    /// Some messages may be missing.
    Gap,
}

/// Serves one browser until it disconnects.
async fn chat(channel: Channel, room: String, user: String, socket: &mut WebSocket) -> Result<()> {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

    // A slow browser loses messages, instead of slowing the room.
    let topic = channel.topic::<Update>(&format!("room/{room}"));
    let mut messages = topic.subscribe().await.with_overflow(Overflow::DropOldest(256));

    // Each connection has an entry, which disappears with it or with this instance.
    let presence = channel.map::<String, String>(&format!("online/{room}"));
    let key = format!("{:x}/{}", channel.address().to_bits(), CONNECTIONS.fetch_add(1, Relaxed));
    let _entry = presence.hold(key, user.clone()).await?;
    let online = presence.replica().await?;
    let mut changes = online.changes();

    let mut update = users_of(&online)?;
    loop {
        socket.send(Message::text(serde_json::to_string(&update)?)).await?;
        update = loop {
            tokio::select! {
                received = socket.recv() => match received.transpose()? {
                    Some(Message::Text(text)) => {
                        topic.publish(&Update::Said { user: user.clone(), text: text.to_string() }).await?;
                    }
                    Some(_) => {}
                    None => return Ok(()),
                },
                item = messages.next() => match item {
                    Some(Item::Message(message)) => break message.value,
                    Some(_) => break Update::Gap,
                    None => return Ok(()),
                },
                Some(_) = changes.next() => break users_of(&online)?,
            }
        };
    }
}

fn users_of(online: &MapReplica<String, String>) -> Result<Update> {
    Ok(Update::Online(online.entries()?.into_iter().map(|(_, user)| user).collect()))
}

async fn connect(
    State(channel): State<Channel>,
    Path((room, user)): Path<(String, String)>,
    upgrade: WebSocketUpgrade,
) -> Response {
    upgrade.max_message_size(MAX_MESSAGE_LEN).on_upgrade(async |mut socket| {
        if let Err(error) = chat(channel, room, user, &mut socket).await {
            eprintln!("a connection has ended: {error}");
        }
    })
}

fn router(channel: Channel) -> Router {
    Router::new()
        .route("/", get(Html(include_str!("index.html"))))
        .route("/rooms/{room}/{user}", get(connect))
        .with_state(channel)
}

#[tokio::main]
async fn main() -> Result<()> {
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let listener = tokio::net::TcpListener::bind(setting("ROOMS_HTTP", "127.0.0.1:8081")).await?;
    let channel = Channel::builder(Config::default())
        .seeds(setting("ROOMS_SEEDS", "127.0.0.1:7800").split(','))
        .bind_port(setting("ROOMS_PORT", "7800").parse()?)
        .voters(setting("ROOMS_VOTERS", "3").parse()?)
        .join("rooms")
        .await?;
    println!("open http://{}/", listener.local_addr()?);
    tokio::select! {
        result = axum::serve(listener, router(channel.clone())) => result?,
        result = tokio::signal::ctrl_c() => result?,
    }
    Ok(channel.shutdown(Duration::from_secs(10)).await?)
}
