package main

import (
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
)

const (
	objectsPerApp = 10

	listed      = "/api/v1/namespaces/bench-requests"
	withQuota   = "/api/v1/namespaces/bench-quota"
	withPolicy  = "/api/v1/namespaces/bench-policy"
	deployments = "/apis/apps/v1/namespaces/bench-requests/deployments"
	databases   = "/apis/bench.example/v1/namespaces/bench-requests/databases"
	admission   = "/apis/admissionregistration.k8s.io/v1"
)

// As kubebuilder generates them: with defaults, formats, list types and a CEL rule.
const definition = `{"metadata":{"name":"databases.bench.example"},"spec":{"group":"bench.example","scope":"Namespaced",
"names":{"kind":"Database","plural":"databases"},
"versions":[{"name":"v1","served":true,"storage":true,"subresources":{"status":{}},
"schema":{"openAPIV3Schema":{"type":"object","properties":{
 "spec":{"type":"object","required":["engine"],"x-kubernetes-validations":[{"rule":"self.minReplicas <= self.replicas"}],
  "properties":{
   "engine":{"type":"string","enum":["postgres","mysql"]},
   "replicas":{"type":"integer","format":"int32","minimum":0,"default":3},
   "minReplicas":{"type":"integer","format":"int32","default":1},
   "parameters":{"type":"object","additionalProperties":{"type":"string"}},
   "users":{"type":"array","x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["name"],
    "items":{"type":"object","required":["name"],"properties":{
     "name":{"type":"string","pattern":"^[a-z]+$"},"role":{"type":"string","default":"reader"}}}}}},
 "status":{"type":"object","properties":{
  "conditions":{"type":"array","x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["type"],
   "items":{"type":"object","required":["type"],"properties":{
    "type":{"type":"string"},"status":{"type":"string"},"message":{"type":"string"},
    "lastTransitionTime":{"type":"string","format":"date-time"}}}}}}}}}}]}}`

const policy = `{"metadata":{"name":"bench"},"spec":{
"matchConstraints":{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"bench-policy"}},
 "resourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"operations":["CREATE"],"resources":["pods"]}]},
"validations":[{"expression":"'app' in object.metadata.labels"},
 {"expression":"object.spec.containers.all(c, c.image.startsWith('none.invalid/') && has(c.resources.requests))"}]}}`

// No scheduler has this name, so the pods cause no further work.
const podSpec = `{"schedulerName":"none","containers":[{"name":"main","image":"none.invalid/app:1",` +
	`"env":[{"name":"MODE","value":"test"}],"ports":[{"name":"http","containerPort":80}],` +
	`"resources":{"requests":{"cpu":"10m","memory":"16Mi"}}}]}`

func metadata(n int) string {
	return fmt.Sprintf(`"metadata":{"name":"o%d","labels":{"app":"a%d"}}`, n, n/objectsPerApp)
}

func pod(n int) string { return `{` + metadata(n) + `,"spec":` + podSpec + `}` }

func secret(n int) string { return `{` + metadata(n) + `,"stringData":{"password":"secret"}}` }

func event(n int) string {
	return fmt.Sprintf(`{%s,"reason":"Started","message":"Started container main","type":"Normal",`+
		`"involvedObject":{"kind":"Pod","namespace":"bench-requests","name":"o%d"}}`, metadata(n), n/objectsPerApp)
}

func database(n int) string {
	return `{"apiVersion":"bench.example/v1","kind":"Database",` + metadata(n) + `,"spec":{"engine":"postgres",` +
		`"parameters":{"max_connections":"100","timezone":"UTC"},"users":[{"name":"app"},{"name":"admin","role":"owner"}]}}`
}

func deployment(n int) string {
	return fmt.Sprintf(`{"apiVersion":"apps/v1","kind":"Deployment",%s,"spec":{"replicas":0,"selector":{"matchLabels":{"d":"%d"}},`+
		`"template":{"metadata":{"labels":{"d":"%[2]d"}},"spec":%s}}}`, metadata(n), n, podSpec)
}

// createFixtures creates the objects that requests read, and a Deployment for each client.
func createFixtures(ctx context.Context, client *kubernetes.Clientset, objects, clients int) error {
	for _, namespace := range []string{"bench-requests", "bench-quota", "bench-policy"} {
		if err := ensureNamespaceForPods(ctx, client, namespace); err != nil {
			return err
		}
	}
	err := sendAll(ctx, client,
		post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition),
		post(withQuota+"/resourcequotas", `{"metadata":{"name":"bench"},"spec":{"hard":{"pods":"1M","requests.cpu":"1M"}}}`),
		post(admission+"/validatingadmissionpolicies", policy),
		post(admission+"/validatingadmissionpolicybindings",
			`{"metadata":{"name":"bench"},"spec":{"policyName":"bench","validationActions":["Deny"]}}`))
	if err != nil {
		return err
	}
	err = wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, time.Minute, true, func(ctx context.Context) (bool, error) {
		return sendAll(ctx, client, get(databases), post(withQuota+"/pods?dryRun=All", pod(0))) == nil, nil
	})
	if err != nil {
		return err
	}
	return inParallel(clients, objects, func(n int) error {
		requests := []request{post(listed+"/pods", pod(n)), post(listed+"/events", event(n)), post(databases, database(n))}
		if n < clients {
			requests = append(requests, apply(deployments, n, deployment(n)))
		}
		return sendAll(ctx, client, requests...)
	})
}
