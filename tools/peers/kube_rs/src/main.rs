//! Does with kube-rs what an operator does, and prints the results for `test_kubernetes_clients.py`.

use std::error::Error;
use std::pin::pin;

use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{
    Api, AttachParams, DeleteParams, DynamicObject, GroupVersionKind, ListParams, LogParams, Patch,
    PatchParams, PostParams,
};
use kube::runtime::watcher::{self, Event};
use kube::{Client, discovery};
use serde_json::{Value, from_value, json};
use tokio::io::AsyncReadExt;

type Outcome = Result<(), Box<dyn Error>>;

const NAME: &str = "kube-rs";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let client = Client::try_default().await?;
    follow_config_map(client.clone()).await?;
    reconcile_widget(client.clone()).await?;
    inspect_pod(client).await
}

async fn follow_config_map(client: Client) -> Outcome {
    let maps = Api::<ConfigMap>::default_namespaced(client);
    let config =
        watcher::Config::default().fields(&format!("metadata.name={NAME}")).streaming_lists();
    let mut events = pin!(watcher::watcher(maps.clone(), config));
    while !matches!(events.next().await.ok_or("no list")??, Event::InitDone) {}

    let post = PostParams::default();
    let created = maps.create(&post, &from_value(config_map("1"))?).await?;
    print_event(&mut events).await?;
    let changed = ConfigMap { data: from_value(json!({"step": "2"}))?, ..created.clone() };
    maps.replace(NAME, &post, &changed).await?;
    print_event(&mut events).await?;
    print_error("stale update", maps.replace(NAME, &post, &created).await);

    let (apply, desired) = (PatchParams::apply("applier"), Patch::Apply(config_map("3")));
    print_error("conflicting apply", maps.patch(NAME, &apply, &desired).await);
    maps.patch(NAME, &apply.force(), &desired).await?;
    print_event(&mut events).await?;
    maps.delete(NAME, &DeleteParams::default()).await?;
    print_event(&mut events).await
}

async fn reconcile_widget(client: Client) -> Outcome {
    let kind = GroupVersionKind::gvk("example.com", "v1", "Widget");
    let (resource, _) = discovery::pinned_kind(&client, &kind).await?;
    let widgets = Api::<DynamicObject>::default_namespaced_with(client, &resource);
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "spec": {}});
    let apply = PatchParams::apply("applier");
    widgets.patch(NAME, &apply, &Patch::Apply(widget)).await?;
    let status = Patch::Merge(json!({"status": {"ready": true}}));
    widgets.patch_status(NAME, &PatchParams::default(), &status).await?;
    let own = ListParams::default().fields(&format!("metadata.name={NAME}"));
    for DynamicObject { data, .. } in widgets.list(&own).await? {
        let (size, ready) = (&data["spec"]["size"], &data["status"]["ready"]);
        println!("widget: size {size}, ready {ready}");
    }
    Ok(())
}

async fn inspect_pod(client: Client) -> Outcome {
    let pods = Api::<Pod>::default_namespaced(client);
    print!("log: {}", pods.logs("web", &LogParams::default()).await?);
    let command = ["sh", "-c", "echo inside; exit 3"];
    let mut process = pods.exec("web", command, &AttachParams::default()).await?;
    let mut output = String::new();
    let mut stdout = process.stdout().ok_or("no output")?;
    stdout.read_to_string(&mut output).await?;
    let status = json!(process.take_status().ok_or("no status")?.await);
    let code = status["details"]["causes"][0]["message"].as_str();
    println!("exec: {}, code {}", output.trim(), code.unwrap_or("none"));
    Ok(())
}

fn config_map(step: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": NAME},
        "data": {"step": step},
    })
}

async fn print_event(
    events: &mut (impl Stream<Item = watcher::Result<Event<ConfigMap>>> + Unpin),
) -> Outcome {
    match events.next().await.ok_or("the watch has ended")?? {
        Event::Apply(map) => println!("informer: step {}", map.data.unwrap_or_default()["step"]),
        Event::Delete(_) => println!("informer: deleted"),
        other => println!("informer: {other:?}"),
    }
    Ok(())
}

fn print_error(action: &str, result: kube::Result<ConfigMap>) {
    match result {
        Err(kube::Error::Api(status)) => println!("{action}: {}", status.code),
        other => println!("{action}: {other:?}"),
    }
}
