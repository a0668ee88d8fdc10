//! The HTTP routes. Only the static files are served without a token.

use std::io;
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Query, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::StreamExt;
use futures::channel::mpsc;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::action::Prompt;
use crate::auth::Auth;
use crate::feeds::{Feeds, Job};
use crate::pages::{self, Location};
use crate::{Action, Backend, Session, THEME};

const BODY_MAX: usize = 64 * 1024;
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];
const FILES: [(&str, &str, &str); 5] = [
    ("/", "text/html; charset=utf-8", include_str!("../assets/index.html")),
    ("/console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("/console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("/theme.css", "text/css", THEME),
    ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

type Refusal = (StatusCode, String);

struct Shared {
    auth: Auth,
    feeds: Feeds,
    session: Session,
}

/// The console on one listener.
pub struct Server {
    listener: TcpListener,
    shared: Arc<Shared>,
    jobs: mpsc::UnboundedReceiver<Job>,
}

impl Server {
    /// Creates the first link.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(listener: TcpListener, session: Session) -> io::Result<Self> {
        let (sender, jobs) = mpsc::unbounded();
        let shared = Shared { auth: Auth::new(listener.local_addr()?)?, feeds: Feeds::new(sender), session };
        Ok(Self { listener, shared: Arc::new(shared), jobs })
    }

    /// The link that signs in one browser. It changes when it is used.
    #[must_use]
    pub fn links(&self) -> watch::Receiver<String> {
        self.shared.auth.link.subscribe()
    }

    /// Serves until it is dropped.
    ///
    /// # Errors
    /// The listener failed.
    pub async fn run(self, backend: &dyn Backend) -> io::Result<()> {
        let mut routes = Router::new()
            .route("/page", get(page))
            .route("/prompt", post(prompt))
            .route("/act", post(act))
            .route_layer(from_fn_with_state(Arc::clone(&self.shared), require_token))
            .route("/session", post(sign_in));
        for (path, kind, content) in FILES {
            routes = routes.route(path, get(move || async move { ([(CONTENT_TYPE, kind)], content) }));
        }
        let routes = routes
            .layer(DefaultBodyLimit::max(BODY_MAX))
            .layer(from_fn_with_state(Arc::clone(&self.shared), require_origin));
        tokio::select! {
            ended = axum::serve(self.listener, routes.with_state(self.shared)) => ended,
            () = self.jobs.for_each_concurrent(None, |job| job(backend)) => Ok(()),
        }
    }
}

async fn require_origin(shared: State<Arc<Shared>>, request: Request, next: Next) -> Response {
    if !shared.auth.is_own(request.method(), request.headers()) {
        return (StatusCode::FORBIDDEN, HEADERS, "Use the address and the port that `muster ui` printed.")
            .into_response();
    }
    (HEADERS, next.run(request).await).into_response()
}

async fn require_token(shared: State<Arc<Shared>>, request: Request, next: Next) -> Response {
    if shared.auth.is_signed_in(request.headers()) {
        next.run(request).await
    } else {
        StatusCode::UNAUTHORIZED.into_response()
    }
}

async fn sign_in(shared: State<Arc<Shared>>, headers: HeaderMap) -> Result<String, StatusCode> {
    shared.auth.sign_in(&headers).ok_or(StatusCode::UNAUTHORIZED)
}

async fn page(shared: State<Arc<Shared>>, location: Query<Location>) -> Html<String> {
    Html(pages::render(&shared.feeds, &shared.session, &location).await.into_string())
}

fn conflict(message: impl Into<String>) -> Refusal {
    (StatusCode::CONFLICT, message.into())
}

async fn check(shared: &Shared, action: &Action) -> Result<Prompt, Refusal> {
    if !shared.session.may_operate {
        return Err((StatusCode::FORBIDDEN, pages::READ_ONLY.to_owned()));
    }
    let status = shared.feeds.status.get((), true).await;
    let view = status.get().filter(|_| pages::is_current(&status));
    action.prompt(view.ok_or_else(|| conflict(pages::NOT_CURRENT))?).map_err(conflict)
}

async fn prompt(shared: State<Arc<Shared>>, Json(mut action): Json<Action>) -> Result<Html<String>, Refusal> {
    let mut rollback = None;
    if let Action::Rollback { service, from, to } = &mut action {
        let (service, target) = (service.clone(), *to);
        let plan = shared
            .feeds
            .call(move |backend| backend.plan_rollback(service, target))
            .await
            .map_err(conflict)?;
        if plan.to.is_none() && !plan.resumes {
            return Err(conflict(format!("There is nothing to roll back.\n{}", plan.notes.join("\n"))));
        }
        // The confirmation is for exactly this plan.
        (*from, *to) = (plan.from, plan.to);
        rollback = Some(plan);
    }
    let prompt = check(&shared, &action).await?;
    Ok(Html(pages::dialog(&shared.session, &action, &prompt, rollback.as_ref()).into_string()))
}

#[derive(Deserialize)]
struct Confirmed {
    action: Action,
    #[serde(default)]
    typed: String,
}

/// Responds with the location of the operation.
async fn act(
    shared: State<Arc<Shared>>,
    Json(Confirmed { action, typed }): Json<Confirmed>,
) -> Result<String, Refusal> {
    if let Some(name) = check(&shared, &action).await?.typed.filter(|name| name.as_str() != typed.trim()) {
        return Err(conflict(format!("Type {name} to confirm.")));
    }
    let page = if let Action::Interrupt { slot, .. } = &action {
        Some(format!("#/services/{}", slot.service))
    } else {
        None
    };
    match shared.feeds.call(move |backend| backend.act(action)).await.map_err(conflict)?.0 {
        0 => page.ok_or_else(|| conflict("Nothing to do: the service is already in the requested state.")),
        id => Ok(format!("#/operations/{id}")),
    }
}
