//! Tenants: `/api/v1/tenants`.

use axum::Json;
use longspan_api::{
    Erased, PageQuery, Quotas, RemoveTenantRequest, Tenant, TenantPath, TenantRequest,
};
use longspan_platform::{tenant_removal, tenants::Settings};
use longspan_proto::ids;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, parsed, within},
    page::Paging,
    rooms::policy_change,
};
use longspan_core::state::{DefaultPolicyRequest, query};

const QUOTAS: [&str; 7] = [
    "rooms",
    "publishers",
    "viewers",
    "mbps",
    "transcodes",
    "slides_mb",
    "exports",
];
const MAX_MBPS: f64 = 1e9;

/// List tenants
///
/// The key for `after` is `tenant`.
#[utoipa::path(get, path = "/tenants", params(PageQuery), responses((status = OK, body = Vec<Tenant>)))]
pub async fn list_tenants(app: Call, paging: Paging) -> Reply<Vec<Tenant>> {
    let mut tenants = app.services()?.tenants.list().await?;
    tenants.retain(|it| app.own_tenant().is_none_or(|own| **own == *it.tenant));
    Ok(Json(paging.cut(tenants, |tenant| tenant.tenant.clone())))
}

/// Get a tenant with its usage
#[utoipa::path(get, path = "/tenants/{tenant}", params(TenantPath), responses((status = OK, body = Tenant)))]
pub async fn get_tenant(app: Call, path: Path<TenantPath>) -> Reply<Tenant> {
    let (name, services) = (app.tenant(Some(&path.tenant))?, app.services()?);
    let mut tenant = services.tenants.get(&name).await?;
    let mut usage = services.participants.tenant_usage(&name).await?;
    usage.transcodes = services.transcodes.count(&name);
    usage.exports = services.recordings.running_exports(&name).await?;
    tenant.usage = Some(usage);
    Ok(Json(tenant))
}

/// Create a tenant
#[utoipa::path(post, path = "/tenants", request_body = TenantRequest, responses((status = OK, body = Tenant)))]
pub async fn create_tenant(app: Call, Body(body): Body<TenantRequest>) -> Reply<Tenant> {
    let name = body
        .tenant
        .as_deref()
        .ok_or_else(|| Failure::bad("tenant is required"))?;
    set(&app, parsed(name)?, true, body).await
}

/// Change a tenant's quotas, home or default room policy
#[utoipa::path(post, path = "/tenants/{tenant}", params(TenantPath),
    request_body = TenantRequest, responses((status = OK, body = Tenant)))]
pub async fn set_tenant(
    app: Call,
    path: Path<TenantPath>,
    Body(body): Body<TenantRequest>,
) -> Reply<Tenant> {
    if body.tenant.as_ref().is_some_and(|it| *it != path.tenant) {
        return Err(Failure::bad("a tenant cannot be renamed"));
    }
    set(&app, parsed(&path.tenant)?, false, body).await
}

async fn set(app: &Call, tenant: ids::Tenant, is_new: bool, body: TenantRequest) -> Reply<Tenant> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let (new, unlimited) = (
        body.quotas.unwrap_or_default(),
        body.unlimited.unwrap_or_default(),
    );
    new.mbps
        .map(|it| within("quotas.mbps", it, 0.0..=MAX_MBPS))
        .transpose()?;
    if let Some(unknown) = unlimited.iter().find(|it| !QUOTAS.contains(&it.as_str())) {
        let known = QUOTAS.join(", ");
        return Err(Failure::bad(format!(
            "unknown quota {unknown:?}; expected one of: {known}"
        )));
    }
    let is_kept = |quota: &str| !unlimited.iter().any(|it| it == quota);
    let set_quotas = |quotas: &mut Quotas| {
        quotas.rooms = new.rooms.or(quotas.rooms.filter(|_| is_kept("rooms")));
        quotas.publishers = new
            .publishers
            .or(quotas.publishers.filter(|_| is_kept("publishers")));
        quotas.viewers = new
            .viewers
            .or(quotas.viewers.filter(|_| is_kept("viewers")));
        quotas.mbps = new.mbps.or(quotas.mbps.filter(|_| is_kept("mbps")));
        quotas.transcodes = new
            .transcodes
            .or(quotas.transcodes.filter(|_| is_kept("transcodes")));
        quotas.slides_mb = new
            .slides_mb
            .or(quotas.slides_mb.filter(|_| is_kept("slides_mb")));
        quotas.exports = new
            .exports
            .or(quotas.exports.filter(|_| is_kept("exports")));
    };
    let mut policy = None;
    if body.policy.is_some() || body.reset_policy {
        let settings = body.policy.unwrap_or_default();
        let force = settings.force;
        let (retention, paths) = policy_change(settings)?;
        policy = Some(DefaultPolicyRequest {
            tenant: tenant.clone(),
            reset: body.reset_policy,
            retention,
            paths,
            force,
            reason: author.reason.clone(),
            owner: author.owner.clone(),
        });
    }
    let home: Option<Option<ids::Region>> = match body.home.as_deref() {
        None => None,
        Some("") => Some(None),
        Some(home) => Some(Some(parsed(home)?)),
    };
    if let Some(Some(home)) = home.clone() {
        let (tenant, policy) = (tenant.clone(), policy.clone());
        app.inspect(move |state| query::check_tenant_home(state, &tenant, &home, policy.as_ref()))
            .await??;
    }
    let impact = match policy.clone() {
        Some(planned) => {
            app.inspect(move |state| query::default_policy_impact(state, &planned))
                .await?
        }
        None => Ok(None),
    };
    if let (Ok(impact), Some(policy), false) = (&impact, &policy, body.dry_run) {
        query::check_impact(impact.as_ref(), policy.force)?;
    }
    let tenants = &app.services()?.tenants;
    let (tenant, impact) = match body.dry_run {
        true if is_new => return Err(Failure::bad("dry_run only applies to a tenant that exists")),
        true => (tenants.get(&tenant).await?, impact?),
        false => (
            tenants
                .set(
                    &tenant,
                    is_new,
                    set_quotas,
                    Settings {
                        start_empty: body.start_empty,
                        livekit_refresh: body.livekit_refresh,
                        livekit_chat: body.livekit_chat,
                        home,
                        policy,
                    },
                    &author,
                )
                .await?,
            impact.unwrap_or_default(),
        ),
    };
    Ok(Json(Tenant { impact, ..tenant }))
}

/// Remove a tenant
///
/// Also erases its messages, state, events, attendance and session records. Until `erasure.completed_ms` is set, some
/// node still has data of it.
#[utoipa::path(post, path = "/tenants/{tenant}/remove", params(TenantPath),
    request_body = Option<RemoveTenantRequest>, responses((status = OK, body = Erased)))]
pub async fn remove_tenant(
    app: Call,
    path: Path<TenantPath>,
    Body(body): Body<RemoveTenantRequest>,
) -> Reply<Erased> {
    let (tenant, author) = (
        parsed(&path.tenant)?,
        app.author(body.reason.as_deref(), body.owner.as_deref())?,
    );
    let services = app.services()?;
    Ok(Json(
        tenant_removal::remove(&services, &tenant, body.force, &author).await?,
    ))
}
