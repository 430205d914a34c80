//! Every list can be read in pages.

use serde_json::{Value, json};

use super::{Running, TOKEN};

#[tokio::test]
async fn every_list_has_after_and_limit() {
    let document = Running::embedded().await.get("/api/v1/openapi.json").await;
    let operations = document["paths"]
        .as_object()
        .unwrap()
        .values()
        .map(|path| &path["get"]);
    let is_list = |operation: &&Value| {
        operation["operationId"]
            .as_str()
            .is_some_and(|id| id.starts_with("list_"))
    };
    let lists: Vec<_> = operations.filter(is_list).collect();
    assert!(lists.len() >= 27);
    for list in lists {
        let parameters = list["parameters"].as_array().into_iter().flatten();
        let paging = parameters
            .filter(|parameter| parameter["name"] == "after" || parameter["name"] == "limit");
        assert_eq!(paging.count(), 2, "{}", list["operationId"]);
    }
}

#[tokio::test]
async fn pages_add_up_to_the_list() {
    let controller = Running::embedded().await;
    for name in ["b", "a-2", "c", "a", "d"] {
        for (path, body) in [
            ("tenants", json!({"tenant": name})),
            ("api-tokens", json!({"name": name, "role": "viewer"})),
            (
                "stream-keys",
                json!({"room": name, "stream": "s", "identity": "i"}),
            ),
        ] {
            assert_eq!(
                controller.post(&format!("/api/v1/{path}"), body).await.0,
                200
            );
        }
    }
    controller
        .until("/api/v1/audit", |audit| audit[15].is_object())
        .await;
    for (path, key) in [
        ("tenants", "tenant"),
        ("api-tokens", "name"),
        ("stream-keys", "id"),
        ("audit", "seq"),
    ] {
        let (mut paged, mut after) = (Vec::new(), String::new());
        loop {
            let page = controller
                .get(&format!("/api/v1/{path}?limit=2{after}"))
                .await;
            paged.extend(page.as_array().unwrap().clone());
            match page.as_array().unwrap().as_slice() {
                [_, last] => after = format!("&after={}", last[key].to_string().trim_matches('"')),
                _ => break,
            }
        }
        assert!(paged.len() >= 5, "{path}");
        assert_eq!(
            Value::from(paged),
            controller.get(&format!("/api/v1/{path}")).await,
            "{path}"
        );
    }
    for query in [
        "tenants?limit=0",
        "tenants?limit=x",
        "audit?limit=1001",
        "audit?after=x",
    ] {
        let (status, body) = controller
            .get_as(&format!("/api/v1/{query}"), Some(TOKEN))
            .await;
        assert_eq!(status, 400, "{query}: {body}");
    }
}
