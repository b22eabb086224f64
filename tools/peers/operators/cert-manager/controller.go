package main

import (
	"context"
	"errors"
	"net"
	"os"

	config "github.com/cert-manager/cert-manager/internal/apis/config/controller"
	configscheme "github.com/cert-manager/cert-manager/internal/apis/config/controller/scheme"
	defaults "github.com/cert-manager/cert-manager/internal/apis/config/controller/v1alpha1"
	"github.com/cert-manager/cert-manager/pkg/apis/config/controller/v1alpha1"
	"github.com/cert-manager/cert-manager/pkg/controller"
	"github.com/cert-manager/cert-manager/pkg/healthz"
	dns "github.com/cert-manager/cert-manager/pkg/issuer/acme/dns/util"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	_ "github.com/cert-manager/cert-manager/pkg/issuer/acme"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
)

func runController(ctx context.Context) error {
	settings, err := controllerSettings()
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	factory, err := controller.NewContextFactory(ctx, contextOptions(settings))
	if err != nil {
		return err
	}
	shared, err := factory.Build("leader-election")
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", settings.HealthzListenAddress)
	if err != nil {
		return err
	}
	election := settings.LeaderElectionConfig
	health := healthz.NewServer(election.HealthzTimeout)
	group.Go(func() error { return health.Start(ctx, listener) })

	lock, err := resourcelock.New(
		resourcelock.LeasesResourceLock, election.Namespace, "cert-manager-controller",
		shared.Client.CoreV1(), shared.Client.CoordinationV1(),
		resourcelock.ResourceLockConfig{Identity: os.Getenv("HOSTNAME"), EventRecorder: shared.Recorder})
	if err != nil {
		return err
	}
	lead := func(context.Context) {
		group.Go(func() error { return startControllers(ctx, group, factory, settings) })
	}
	group.Go(func() error {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock:            lock,
			LeaseDuration:   election.LeaseDuration,
			RenewDeadline:   election.RenewDeadline,
			RetryPeriod:     election.RetryPeriod,
			ReleaseOnCancel: true,
			WatchDog:        health.LeaderHealthzAdaptor,
			Callbacks:       leaderelection.LeaderCallbacks{OnStartedLeading: lead, OnStoppedLeading: func() {}},
		})
		return errors.New("no longer the leader")
	})
	return group.Wait()
}

func startControllers(
	ctx context.Context, group *errgroup.Group,
	factory *controller.ContextFactory, settings *config.ControllerConfiguration,
) error {
	for _, name := range defaults.DefaultEnabledControllers {
		running, err := controller.Known()[name](factory)
		if err != nil {
			return err
		}
		group.Go(func() error { return running.Run(settings.NumberOfConcurrentWorkers, ctx) })
	}
	shared, err := factory.Build()
	if err != nil {
		return err
	}
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	shared.HTTP01ResourceMetadataInformersFactory.Start(ctx.Done())
	return nil
}

func controllerSettings() (*config.ControllerConfiguration, error) {
	kinds, _, err := configscheme.NewSchemeAndCodecs()
	if err != nil {
		return nil, err
	}
	versioned, settings := &v1alpha1.ControllerConfiguration{}, &config.ControllerConfiguration{}
	kinds.Default(versioned)
	if err := kinds.Convert(versioned, settings, nil); err != nil {
		return nil, err
	}
	pflag.StringVar(&settings.ClusterResourceNamespace, "cluster-resource-namespace", "", "")
	pflag.StringVar(&settings.LeaderElectionConfig.Namespace, "leader-election-namespace", "", "")
	pflag.StringVar(&settings.ACMEHTTP01Config.SolverImage, "acme-http01-solver-image", "", "")
	pflag.IntVar(&settings.MaxConcurrentChallenges, "max-concurrent-challenges", 0, "")
	parseFlags()
	return settings, nil
}

func contextOptions(settings *config.ControllerConfiguration) controller.ContextOptions {
	solver, shim := settings.ACMEHTTP01Config, settings.IngressShimConfig
	return controller.ContextOptions{
		KubernetesAPIQPS:   settings.KubernetesAPIQPS,
		KubernetesAPIBurst: settings.KubernetesAPIBurst,
		ACMEOptions: controller.ACMEOptions{
			HTTP01SolverResourceRequestCPU:    resource.MustParse(solver.SolverResourceRequestCPU),
			HTTP01SolverResourceRequestMemory: resource.MustParse(solver.SolverResourceRequestMemory),
			HTTP01SolverResourceLimitsCPU:     resource.MustParse(solver.SolverResourceLimitsCPU),
			HTTP01SolverResourceLimitsMemory:  resource.MustParse(solver.SolverResourceLimitsMemory),
			ACMEHTTP01SolverRunAsNonRoot:      solver.SolverRunAsNonRoot,
			HTTP01SolverImage:                 solver.SolverImage,
			DNS01Nameservers:                  dns.RecursiveNameservers,
			DNS01CheckRetryPeriod:             settings.ACMEDNS01Config.CheckRetryPeriod,
		},
		SchedulerOptions: controller.SchedulerOptions{MaxConcurrentChallenges: settings.MaxConcurrentChallenges},
		IssuerOptions:    controller.IssuerOptions{ClusterResourceNamespace: settings.ClusterResourceNamespace},
		IngressShimOptions: controller.IngressShimOptions{
			DefaultIssuerKind:                 shim.DefaultIssuerKind,
			DefaultIssuerGroup:                shim.DefaultIssuerGroup,
			DefaultAutoCertificateAnnotations: shim.DefaultAutoCertificateAnnotations,
		},
		CertificateOptions: controller.CertificateOptions{
			CopiedAnnotationPrefixes:                 settings.CopiedAnnotationPrefixes,
			CertificateRequestMinimumBackoffDuration: settings.CertificateRequestMinimumBackoffDuration,
			CertificateRequestMaximumBackoffDuration: settings.CertificateRequestMaximumBackoffDuration,
		},
	}
}
