// Command metrics-server is Kubernetes' metrics-server on the libraries of ../kubernetes_specs, so
// that both builds share Go's cache. These libraries name OpenAPI models differently than its
// release does; everything else is as in its own main function.
package main

import (
	"errors"

	"github.com/spf13/pflag"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/klog/v2"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/util"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"sigs.k8s.io/metrics-server/cmd/metrics-server/app/options"
	"sigs.k8s.io/metrics-server/pkg/api/generated/openapi"
)

func main() {
	if err := run(); err != nil {
		klog.Exit(err)
	}
}

func run() error {
	settings := options.NewOptions()
	for _, flags := range settings.Flags().FlagSets {
		pflag.CommandLine.AddFlagSet(flags)
	}
	pflag.Parse()
	if err := errors.Join(settings.Validate()...); err != nil {
		return err
	}
	config, err := settings.ServerConfig()
	if err != nil {
		return err
	}
	v2, v3 := config.Apiserver.OpenAPIConfig, config.Apiserver.OpenAPIV3Config
	v2.GetDefinitions, v3.GetDefinitions, v3.Definitions = renamedModels, renamedModels, nil
	server, err := config.Complete()
	if err != nil {
		return err
	}
	return server.RunUntil(genericapiserver.SetupSignalHandler())
}

// renamedModels has "io.k8s.api.core.v1.Pod" in place of "k8s.io/api/core/v1.Pod".
func renamedModels(reference common.ReferenceCallback) map[string]common.OpenAPIDefinition {
	renamed := func(name string) spec.Ref { return reference(util.ToRESTFriendlyName(name)) }
	models := map[string]common.OpenAPIDefinition{}
	for name, model := range openapi.GetOpenAPIDefinitions(renamed) {
		for index, dependency := range model.Dependencies {
			model.Dependencies[index] = util.ToRESTFriendlyName(dependency)
		}
		models[util.ToRESTFriendlyName(name)] = model
	}
	return models
}
