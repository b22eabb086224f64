import io.fabric8.kubernetes.api.model.ConfigMap;
import io.fabric8.kubernetes.api.model.ConfigMapBuilder;
import io.fabric8.kubernetes.api.model.GenericKubernetesResourceBuilder;
import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.KubernetesClientException;
import io.fabric8.kubernetes.client.informers.ResourceEventHandler;
import java.io.ByteArrayOutputStream;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;

/** Does with fabric8 what an operator does, and prints the results for test_kubernetes_clients.py. */
public class Operator {
  static final String NAME = "fabric8";

  public static void main(String[] arguments) throws Exception {
    try (var client = new KubernetesClientBuilder().build()) {
      followConfigMap(client);
      reconcileWidget(client);
      inspectPod(client);
    }
  }

  static void followConfigMap(KubernetesClient client) throws InterruptedException {
    var maps = client.configMaps().inNamespace("default");
    var events = new EventQueue();
    try (var informer = maps.withName(NAME).inform(events)) {
      var created = maps.resource(configMap("1")).create();
      events.printNext();
      maps.resource(created.edit().addToData("step", "2").build()).update();
      events.printNext();
      printError("stale update", () -> maps.resource(created).update());

      var desired = maps.resource(configMap("3")).fieldManager("applier");
      printError("conflicting apply", desired::serverSideApply);
      desired.forceConflicts().serverSideApply();
      events.printNext();
      maps.withName(NAME).delete();
      events.printNext();
    }
  }

  static void reconcileWidget(KubernetesClient client) {
    var widgets = client.genericKubernetesResources("example.com/v1", "Widget").inNamespace("default");
    var desired =
        new GenericKubernetesResourceBuilder()
            .withApiVersion("example.com/v1")
            .withKind("Widget")
            .withNewMetadata()
            .withName(NAME)
            .endMetadata()
            .addToAdditionalProperties("spec", Map.of())
            .build();
    var applied = widgets.resource(desired).serverSideApply();
    applied.setAdditionalProperty("status", Map.of("ready", true));
    widgets.resource(applied).patchStatus();
    for (var widget : widgets.withField("metadata.name", NAME).list().getItems()) {
      Object size = widget.get("spec", "size");
      Object ready = widget.get("status", "ready");
      System.out.println("widget: size " + size + ", ready " + ready);
    }
  }

  static void inspectPod(KubernetesClient client) throws Exception {
    var pod = client.pods().inNamespace("default").withName("web");
    System.out.print("log: " + pod.getLog());
    var output = new ByteArrayOutputStream();
    try (var process = pod.writingOutput(output).exec("sh", "-c", "echo inside; exit 3")) {
      int code = process.exitCode().get();
      System.out.println("exec: " + output.toString().trim() + ", code " + code);
    }
  }

  static ConfigMap configMap(String step) {
    return new ConfigMapBuilder()
        .withNewMetadata()
        .withName(NAME)
        .endMetadata()
        .addToData("step", step)
        .build();
  }

  static void printError(String action, Runnable request) {
    try {
      request.run();
    } catch (KubernetesClientException error) {
      System.out.println(action + ": " + error.getCode());
    }
  }

  static class EventQueue implements ResourceEventHandler<ConfigMap> {
    final LinkedBlockingQueue<String> events = new LinkedBlockingQueue<>();

    void printNext() throws InterruptedException {
      System.out.println("informer: " + events.take());
    }

    @Override
    public void onAdd(ConfigMap map) {
      events.add("step " + map.getData().get("step"));
    }

    @Override
    public void onUpdate(ConfigMap old, ConfigMap map) {
      onAdd(map);
    }

    @Override
    public void onDelete(ConfigMap map, boolean isStateUnknown) {
      events.add("deleted");
    }
  }
}
