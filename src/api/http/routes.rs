//! An API's route table: each route's handler, access level, and description for `docs/reference/api.md`.
//!
//! Patterns look like `/pins/CID/recover`. Capitals match any component, optionally with a fixed suffix
//! (`/SCRIPT.js`), and a final `..` matches the rest of the path. A trailing slash is accepted only if the
//! pattern has one, and is then optional. The first matching row wins.

use super::access_control::RouteAccess;
use super::middleware::Call;
use super::Response;
use futures::future::BoxFuture;
use pinfold_base::error::Result;
use std::fmt::Write as _;

/// Whether ipfs-cluster has a route too. A `*` in `cors_allowed_origins` applies only to those it has, since
/// the setting was written for its API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteOrigin {
    IpfsCluster,
    Pinfold,
}

/// Which peers answer a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// All but witnesses.
    Holders,
    /// Witnesses too: the route changes nothing and names no content.
    AllPeers,
}

pub struct Route<A: 'static> {
    /// `HEAD` is `GET` without a body.
    pub method: &'static str,
    pub path: &'static str,
    pub who: RouteAccess,
    pub known: RouteOrigin,
    pub on: ServedBy,
    /// Shown in the API reference.
    pub description: &'static str,
    pub answer: for<'a> fn(&'a A, Call) -> BoxFuture<'a, Result<Response>>,
}

impl<A> Route<A> {
    /// Whether its path may end with a slash.
    pub fn takes_slash(&self) -> bool {
        self.path.ends_with('/')
    }
}

/// Makes the table of an API: `METHOD "path" Who Known On "description", |api, call| answer;` for each route.
macro_rules! routes {
    ($api:ty: $($method:ident $path:literal $who:ident $known:ident $on:ident $description:literal,
        |$this:pat_param, $call:pat_param| $answer:expr;)+) => {
        $crate::http::routes::Routes::new(vec![$($crate::http::routes::Route {
            method: stringify!($method),
            path: $path,
            who: $crate::http::access_control::RouteAccess::$who,
            known: $crate::http::routes::RouteOrigin::$known,
            on: $crate::http::routes::ServedBy::$on,
            description: $description,
            answer: |$this: &$api, $call: $crate::http::middleware::Call| Box::pin(async move { $answer }),
        }),+])
    };
}
pub(crate) use routes;

/// A component of a path pattern.
#[derive(Debug)]
enum PathSegment {
    Is(&'static str),
    /// Matches any component with this suffix.
    Ends(&'static str),
}

impl PathSegment {
    fn fits(&self, word: &str) -> bool {
        match self {
            PathSegment::Is(known) => word == *known,
            PathSegment::Ends(end) => word.ends_with(end),
        }
    }
}

struct PathPattern {
    words: Vec<PathSegment>,
    /// Whether further components may follow.
    is_open: bool,
}

impl PathPattern {
    fn parse(path: &'static str) -> PathPattern {
        let path = if path.len() > 1 { path.trim_end_matches('/') } else { path };
        let whole = path.strip_suffix("/..");
        let words = whole.unwrap_or(path).split('/').skip(1).map(|word| {
            match word.trim_start_matches(|c: char| c.is_ascii_uppercase()) {
                end if end.len() < word.len() => PathSegment::Ends(end),
                _ => PathSegment::Is(word),
            }
        });
        PathPattern { words: words.collect(), is_open: whole.is_some() }
    }

    fn fits(&self, path: &[String]) -> bool {
        (path.len() == self.words.len() || self.is_open && path.len() > self.words.len())
            && self.words.iter().zip(path).all(|(known, word)| known.fits(word))
    }
}

pub struct Routes<A: 'static>(Vec<(PathPattern, Route<A>)>);

impl<A> Routes<A> {
    pub fn new(table: Vec<Route<A>>) -> Routes<A> {
        Routes(table.into_iter().map(|route| (PathPattern::parse(route.path), route)).collect())
    }

    /// Finds the route for a method and decoded path components.
    pub fn find(&self, method: &str, path: &[String]) -> Option<&Route<A>> {
        let fits = |(pattern, route): &&(PathPattern, Route<A>)| route.method == method && pattern.fits(path);
        self.0.iter().find(fits).map(|(_, route)| route)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Route<A>> {
        self.0.iter().map(|(_, route)| route)
    }

    /// Renders the table for the API reference.
    pub fn documentation(&self) -> String {
        let mut page =
            String::from("| request | who | ipfs-cluster | on a witness | what |\n|---|---|---|---|---|\n");
        for Route { method, path, who, known, on, description, .. } in self.iter() {
            let known = if *known == RouteOrigin::IpfsCluster { "yes" } else { "no" };
            let witness = if *on == ServedBy::AllPeers { "yes" } else { "no" };
            let _ = writeln!(
                page,
                "| `{method} {path}` | {} | {known} | {witness} | {description} |",
                who.name()
            );
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::empty;

    #[test]
    fn the_first_path_that_fits_counts() {
        let found = |routes: &Routes<()>, method: &str, path: &str| {
            let path: Vec<String> = path.split('/').skip(1).map(str::to_owned).collect();
            routes.find(method, &path).map(|route| route.path)
        };
        let routes = routes! { ():
            GET "/" Reader Pinfold AllPeers "The page.", |_, _| Ok(Response::new(empty()));
            POST "/uploads/" Owner Pinfold Holders "A beginning.", |_, _| Ok(Response::new(empty()));
            GET "/SCRIPT.js" Reader Pinfold AllPeers "A script.", |_, _| Ok(Response::new(empty()));
            POST "/pins/recover" Owner IpfsCluster Holders "All.", |_, _| Ok(Response::new(empty()));
            POST "/pins/CID" Owner IpfsCluster Holders "One.", |_, _| Ok(Response::new(empty()));
            GET "/ipfs/CID/.." Reader Pinfold Holders "Content.", |_, _| Ok(Response::new(empty()));
        };
        for (method, path, wanted) in [
            ("GET", "/", Some("/")),
            ("GET", "/page.js", Some("/SCRIPT.js")),
            ("GET", "/page.css", None),
            ("POST", "/uploads", Some("/uploads/")),
            ("POST", "/pins/recover", Some("/pins/recover")),
            ("POST", "/pins/bafy", Some("/pins/CID")),
            ("GET", "/pins/bafy", None),
            ("GET", "/ipfs", None),
            ("GET", "/ipfs/bafy", Some("/ipfs/CID/..")),
            ("GET", "/ipfs/bafy/a/b", Some("/ipfs/CID/..")),
        ] {
            assert_eq!(found(&routes, method, path), wanted, "{method} {path}");
        }
    }
}
