//! Links, and the routes that are computed from them.

use axum::Json;
use longspan_api::{
    ExplainQuery, Link, PageQuery, RoomExplanation, RouteTable, StreamExplanation, TablePath,
    TableQuery, TenantQuery, Topology,
};
use longspan_proto::ids::{NodeId, Region};
use longspan_topology::routes::Path;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Query, parsed},
    page::Paging,
};
use longspan_core::state::{RequestError, query};

/// List links, one entry per direction
///
/// The key for `after` is `FROM/TO/NET`.
#[utoipa::path(get, path = "/links", params(PageQuery), responses((status = OK, body = Vec<Link>)))]
pub async fn list_links(app: Call, paging: Paging) -> Reply<Vec<Link>> {
    let links = app.inspect(query::view_links).await?;
    Ok(Json(paging.cut(links, |Link { link, .. }| {
        format!("{}/{}/{}", link.from, link.to, link.net)
    })))
}

/// Get a node's route table
#[utoipa::path(get, path = "/routes/table", params(TableQuery),
    responses((status = OK, body = RouteTable)))]
pub async fn get_route_table(app: Call, Query(query): Query<TableQuery>) -> Reply<RouteTable> {
    let id: NodeId = parsed(&query.node)?;
    let table = app.inspect(move |state| {
        let Some(table) = query::router(state).table(&id) else {
            return Err(match query::knows(state, &id) {
                true => Failure::not_found(format!("{id} has no route table yet")),
                false => query::no_node(state, &id).into(),
            });
        };
        let view = |path: &Path| TablePath {
            nodes: nodes(path),
            nets: path.hops.iter().map(|hop| hop.net.to_string()).collect(),
            cost_ms: path.cost_us as f64 / 1_000.0,
        };
        let routes = table.paths.iter();
        let routes = routes.map(|(to, paths)| (to.to_string(), paths.iter().map(view).collect()));
        Ok(RouteTable {
            node: query.node,
            version: query::view_table_version(state),
            routes: routes.collect(),
        })
    });
    Ok(Json(table.await??))
}

/// Explain why a room's streams take their paths to a node
#[utoipa::path(get, path = "/routes/explain", params(ExplainQuery, TenantQuery),
    responses((status = OK, body = RoomExplanation)))]
pub async fn explain_route(
    app: Call,
    Query(ExplainQuery { room, from }): Query<ExplainQuery>,
    Query(TenantQuery { tenant }): Query<TenantQuery>,
) -> Reply<RoomExplanation> {
    let name = app.room(&room, tenant.as_deref())?;
    let id: NodeId = parsed(&from)?;
    let explained = app.inspect_routes(move |state| {
        let edge_in_region = || query::edge_in(state, &Region::new(&from).ok()?);
        let Some(node) = query::knows(state, &id)
            .then_some(id)
            .or_else(edge_in_region)
        else {
            return Err(RequestError::NotFound {
                what: format!("{from} is neither a node nor a region with an edge"),
                near: match query::no_node(state, &from) {
                    RequestError::NotFound { near, .. } => near,
                    _ => None,
                },
            });
        };
        let streams = query::view_explained(state, &name, &node);
        let streams = streams
            .ok_or_else(|| query::no_room(state, &name))?
            .into_iter();
        let streams = streams.map(|(stream, why)| StreamExplanation {
            stream: stream.into(),
            why,
        });
        Ok(RoomExplanation {
            room,
            tenant: name.tenant.into(),
            from: node.into(),
            streams: streams.collect(),
        })
    });
    Ok(Json(explained.await??))
}

/// Get nodes, links and primary paths in one response
#[utoipa::path(get, path = "/topology", responses((status = OK, body = Topology)))]
pub async fn get_topology(app: Call) -> Reply<Topology> {
    let topology = app.inspect(|state| {
        let routes = query::view_paths(state).map(|(from, paths)| {
            let paths = paths.iter();
            let primary = paths.filter_map(|(to, paths)| Some((to.clone(), nodes(paths.first()?))));
            (from.clone(), primary.collect())
        });
        Topology {
            version: query::view_table_version(state),
            nodes: query::view_nodes(state),
            links: query::view_links(state),
            routes: routes.collect(),
        }
    });
    topology.await.map(Json)
}

fn nodes(path: &Path) -> Vec<NodeId> {
    path.hops.iter().map(|hop| hop.node.clone()).collect()
}
