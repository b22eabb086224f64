// Command cert-manager is cert-manager's controller, webhook, CA injector or ACME solver, depending
// on the name by which it is called.
//
// Their own main packages are separate Go modules, which are not published. These start the same
// code with its default settings, and take only the flags of the default manifests.
package main

import (
	"context"
	"flag"
	"os"
	"path/filepath"

	"github.com/cert-manager/cert-manager/internal/webhook"
	"github.com/cert-manager/cert-manager/pkg/client/clientset/versioned/scheme"
	"github.com/cert-manager/cert-manager/pkg/controller/cainjector"
	"github.com/cert-manager/cert-manager/pkg/issuer/acme/http/solver"
	"github.com/cert-manager/cert-manager/pkg/logs"
	"github.com/cert-manager/cert-manager/pkg/util"
	"github.com/cert-manager/cert-manager/pkg/webhook/options"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime"
	builtin "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	registration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

var programs = map[string]func(context.Context) error{
	"acmesolver": runSolver,
	"cainjector": runInjector,
	"controller": runController,
	"webhook":    runWebhook,
}

func main() {
	run, found := programs[filepath.Base(os.Args[0])]
	if !found {
		klog.Exit("call this program as acmesolver, cainjector, controller or webhook")
	}
	ctrl.SetLogger(logs.Log)
	if err := run(logs.NewContext(ctrl.SetupSignalHandler(), logs.Log)); err != nil {
		klog.Exit(err)
	}
}

// parseFlags adds klog's flags, such as --v.
func parseFlags() {
	klog.InitFlags(nil)
	pflag.CommandLine.AddGoFlagSet(flag.CommandLine)
	pflag.Parse()
}

func runWebhook(ctx context.Context) error {
	settings, err := options.NewWebhookConfiguration()
	if err != nil {
		return err
	}
	options.AddConfigFlags(pflag.CommandLine, settings)
	pflag.Parse()
	if err := logs.ValidateAndApply(&settings.Logging); err != nil {
		return err
	}
	server, err := webhook.NewCertManagerWebhookServer(logs.Log, *settings)
	if err != nil {
		return err
	}
	return server.Run(ctx)
}

func runInjector(ctx context.Context) error {
	namespace := pflag.String("leader-election-namespace", "", "")
	parseFlags()
	kinds := runtime.NewScheme()
	builder := runtime.NewSchemeBuilder(
		builtin.AddToScheme, scheme.AddToScheme, extensions.AddToScheme, registration.AddToScheme)
	if err := builder.AddToScheme(kinds); err != nil {
		return err
	}
	config := util.RestConfigWithUserAgent(ctrl.GetConfigOrDie(), "cainjector")
	uncached := []client.Object{&corev1.Secret{}}
	manager, err := ctrl.NewManager(config, ctrl.Options{
		Scheme:                        kinds,
		Cache:                         cache.Options{ReaderFailOnMissingInformer: true},
		Client:                        client.Options{Cache: &client.CacheOptions{DisableFor: uncached}},
		LeaderElection:                true,
		LeaderElectionNamespace:       *namespace,
		LeaderElectionID:              "cert-manager-cainjector-leader-election",
		LeaderElectionReleaseOnCancel: true,
	})
	if err != nil {
		return err
	}
	err = cainjector.RegisterAllInjectors(ctx, manager, cainjector.SetupOptions{
		EnableCertificatesDataSource: true,
		EnabledReconcilersFor: map[string]bool{
			cainjector.APIServiceName:                     true,
			cainjector.CustomResourceDefinitionName:       true,
			cainjector.MutatingWebhookConfigurationName:   true,
			cainjector.ValidatingWebhookConfigurationName: true,
		},
	})
	if err != nil {
		return err
	}
	return manager.Start(ctx)
}

func runSolver(ctx context.Context) error {
	var server solver.HTTP01Solver
	pflag.IntVar(&server.ListenPort, "listen-port", 8089, "")
	pflag.StringVar(&server.Domain, "domain", "", "")
	pflag.StringVar(&server.Token, "token", "", "")
	pflag.StringVar(&server.Key, "key", "", "")
	parseFlags()
	context.AfterFunc(ctx, func() { os.Exit(0) })
	return server.Listen(logs.Log)
}
