// Does with the JavaScript client what an operator does, and prints the results for
// test_kubernetes_clients.py.
import { on, EventEmitter } from "node:events";
import { PassThrough } from "node:stream";
import { text } from "node:stream/consumers";
import * as k8s from "@kubernetes/client-node";

const name = "javascript";
const namespace = "default";
const fieldSelector = `metadata.name=${name}`;

const config = new k8s.KubeConfig();
config.loadFromFile(process.env.KUBECONFIG);
const core = config.makeApiClient(k8s.CoreV1Api);
const objects = k8s.KubernetesObjectApi.makeApiClient(config);

const apply = (object, force) =>
  objects.patch(object, undefined, undefined, "applier", force, k8s.PatchStrategy.ServerSideApply);
const configMap = (step) => ({
  apiVersion: "v1",
  kind: "ConfigMap",
  metadata: { name, namespace },
  data: { step },
});
const printError = (action) => (error) => console.log(`${action}: ${error.code}`);

async function followConfigMap() {
  const list = () => core.listNamespacedConfigMap({ namespace, fieldSelector });
  const path = `/api/v1/namespaces/${namespace}/configmaps`;
  const informer = k8s.makeInformer(config, path, list, undefined, fieldSelector);
  const emitter = new EventEmitter();
  const events = on(emitter, "event");
  const printEvent = async () => console.log(`informer: ${(await events.next()).value}`);
  for (const verb of ["add", "update"]) {
    informer.on(verb, (map) => emitter.emit("event", `step ${map.data.step}`));
  }
  informer.on("delete", () => emitter.emit("event", "deleted"));
  await informer.start();

  const created = await core.createNamespacedConfigMap({ namespace, body: configMap("1") });
  await printEvent();
  const replace = (body) => core.replaceNamespacedConfigMap({ name, namespace, body });
  await replace({ ...created, data: { step: "2" } });
  await printEvent();
  await replace(created).catch(printError("stale update"));

  await apply(configMap("3"), false).catch(printError("conflicting apply"));
  await apply(configMap("3"), true);
  await printEvent();
  await core.deleteNamespacedConfigMap({ name, namespace });
  await printEvent();
  await informer.stop();
}

async function reconcileWidget() {
  const custom = config.makeApiClient(k8s.CustomObjectsApi);
  const widgets = { group: "example.com", version: "v1", plural: "widgets", namespace };
  await apply({ apiVersion: "example.com/v1", kind: "Widget", metadata: { name, namespace }, spec: {} });
  const body = [{ op: "add", path: "/status", value: { ready: true } }];
  await custom.patchNamespacedCustomObjectStatus({ ...widgets, name, body });
  const { items } = await custom.listNamespacedCustomObject({ ...widgets, fieldSelector });
  for (const { spec, status } of items) {
    console.log(`widget: size ${spec.size}, ready ${status.ready}`);
  }
}

async function inspectPod() {
  console.log(`log: ${(await core.readNamespacedPodLog({ name: "web", namespace })).trim()}`);
  const output = new PassThrough();
  const command = ["sh", "-c", "echo inside; exit 3"];
  const status = await new Promise((resolve, reject) => {
    new k8s.Exec(config)
      .exec(namespace, "web", "web", command, output, null, null, false, resolve)
      .catch(reject);
  });
  console.log(`exec: ${(await text(output.end())).trim()}, code ${status.details.causes[0].message}`);
}

await followConfigMap();
await reconcileWidget();
await inspectPod();
