//! Finds the endpoint that a client has used. Some SDKs send their requests to a queue's URL, so that must lead there.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, Uri, request::Parts, uri::Authority};

use crate::queue::ACCOUNT;

/// The scheme and the host that a client sends its requests to.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    scheme: &'static str,
    /// With the port, unless that is the default one.
    host: String,
    /// The start of the client's path, which a proxy may have removed. It does not end in a slash.
    prefix: String,
}

impl Endpoint {
    /// Reads a URL such as `https://example.org/sqs`.
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok().filter(|_| !url.contains(['@', '?', '#']))?;
        let scheme = scheme(uri.scheme_str()?)?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty())?;
        let port = authority.as_str().strip_prefix(authority.host())?.strip_prefix(':');
        let host = with_port(authority.host(), port.map(str::parse).transpose().ok()?, scheme);
        Some(Self { scheme, host, prefix: joined(segments(uri.path())) })
    }
}

/// What the front end knows of the ways to it.
#[derive(Debug)]
pub(crate) struct Endpoints {
    /// The scheme of the listener.
    pub(crate) scheme: &'static str,
    pub(crate) listener: Option<SocketAddr>,
    /// The setting `sqs.public_url`.
    pub(crate) public: Option<Endpoint>,
}

impl Endpoints {
    /// Returns the URL of a queue, for a request from `peer`.
    pub(crate) fn url(&self, request: &Parts, peer: IpAddr, queue: &str) -> String {
        if let Some(Endpoint { scheme, host, prefix }) = &self.public {
            return format!("{scheme}://{host}{prefix}/{ACCOUNT}/{queue}");
        }
        let Endpoint { scheme, mut host, prefix } = self.of_headers(request);
        // Some clients leave the port out of `Host`.
        if let Some(listener) = self.listener.filter(|listener| names_listener(&host, listener.ip(), peer))
            && !is_forwarded(&request.headers)
        {
            host = with_port(&host, Some(listener.port()), scheme);
        }
        let path = joined(segments(before_queue(request.uri.path()).unwrap_or(request.uri.path())));
        format!("{scheme}://{host}{prefix}{path}/{ACCOUNT}/{queue}")
    }

    /// Returns each host and path that the client may have signed. Clients and proxies normalize paths, and proxies
    /// replace the host and remove a prefix.
    pub(crate) fn signed_as(&self, request: &Parts) -> Vec<(String, String)> {
        let arrived = first(&request.headers, "host").unwrap_or_default();
        let forwarded = self.of_headers(request);
        let mut starts = vec![(arrived, ""), (&*forwarded.host, &*forwarded.prefix)];
        if let Some(public) = &self.public {
            starts.extend([(&*public.host, ""), (&*public.host, &*public.prefix)]);
        }
        let mut all = Vec::new();
        for (host, prefix) in starts {
            let path = format!("{prefix}{}", request.uri.path());
            let normal = joined(segments(&path));
            for signed in [path, format!("{normal}/"), normal].map(|path| (host.to_owned(), path)) {
                if !all.contains(&signed) {
                    all.push(signed);
                }
            }
        }
        all
    }

    /// Returns the endpoint that the headers of the client and of its proxies name.
    fn of_headers(&self, request: &Parts) -> Endpoint {
        let headers = &request.headers;
        let proto = forwarded(headers, "proto").or_else(|| first(headers, "x-forwarded-proto"));
        let scheme = proto.and_then(scheme).unwrap_or(self.scheme);
        let hosts = [forwarded(headers, "host"), first(headers, "x-forwarded-host"), first(headers, "host")];
        let host = hosts.into_iter().flatten().find_map(|host| host.parse::<Authority>().ok());
        let port = first(headers, "x-forwarded-port").and_then(|port| port.parse().ok());
        let host = match host {
            Some(host) if host.port().is_some() => host.to_string(),
            Some(host) => with_port(host.host(), port, scheme),
            None => "localhost".to_owned(),
        };
        let prefix = joined(segments(first(headers, "x-forwarded-prefix").unwrap_or_default()));
        let rest = request.uri.path().strip_prefix(&prefix);
        let is_kept = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        Endpoint { scheme, host, prefix: if is_kept { String::new() } else { prefix } }
    }
}

/// Returns the start of a path that ends in an account and a queue. `None` for other paths.
pub(crate) fn before_queue(path: &str) -> Option<&str> {
    let (rest, _queue) = path.trim_end_matches('/').rsplit_once('/')?;
    let (start, account) = rest.rsplit_once('/')?;
    (account.len() == ACCOUNT.len() && account.bytes().all(|byte| byte.is_ascii_digit())).then_some(start)
}

/// Returns the parts of a path, without empty ones and with `.` and `..` resolved.
fn segments(path: &str) -> Vec<&str> {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments
}

/// Returns a path with a slash before each segment.
fn joined(segments: Vec<&str>) -> String {
    segments.into_iter().flat_map(|segment| ["/", segment]).collect()
}

fn scheme(text: &str) -> Option<&'static str> {
    ["http", "https"].into_iter().find(|scheme| scheme.eq_ignore_ascii_case(text))
}

fn with_port(name: &str, port: Option<u16>, scheme: &str) -> String {
    match (port, scheme) {
        (None, _) | (Some(80), "http") | (Some(443), "https") => name.to_owned(),
        (Some(port), _) => format!("{name}:{port}"),
    }
}

/// Returns true if `host` has no port and is certain to lead from `peer` to the listener. Any other name may be that of a
/// proxy on the default port.
fn names_listener(host: &str, listener: IpAddr, peer: IpAddr) -> bool {
    let peer = peer.to_canonical();
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => peer.is_loopback(),
        Ok(ip) => ip == listener,
        Err(_) => host.eq_ignore_ascii_case("localhost") && peer.is_loopback(),
    }
}

fn is_forwarded(headers: &HeaderMap) -> bool {
    let is_of_proxy =
        |name: &str| name.starts_with("x-forwarded-") || ["forwarded", "via", "x-real-ip"].contains(&name);
    headers.keys().any(|name| is_of_proxy(name.as_str()))
}

/// Returns the first value of a header. The proxy next to the client has written it.
fn first<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim)
}

/// Returns a parameter of the header `Forwarded`.
fn forwarded<'h>(headers: &'h HeaderMap, parameter: &str) -> Option<&'h str> {
    let mut pairs = first(headers, "forwarded")?.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| name.eq_ignore_ascii_case(parameter)).map(|(_, value)| value.trim_matches('"'))
}
