package app_test

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/app"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// A driver's controller runs the sidecar as a part of itself, with settings and flags of its own.
func ExampleRun() {
	options := app.NewOptions(app.ReadEnvironment(os.Getenv, process.ServiceAccountDir))
	options.Provisioning.StrictTopology = true
	flags := pflag.NewFlagSet("my-driver", pflag.ExitOnError)
	options.AddFlags(flags)
	_ = flags.Parse(os.Args[1:])

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := app.Run(ctx, options)
	stop()
	if err != nil {
		klog.FromContext(ctx).Error(err, "The sidecar has failed")
		os.Exit(1)
	}
}

// One process serves two drivers. If one sidecar fails, the other stops too, so that the pod is restarted.
func ExampleRun_twoDrivers() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var sidecars sync.WaitGroup
	var failed atomic.Bool
	for _, name := range []string{"block", "file"} {
		options := app.NewOptions(app.ReadEnvironment(os.Getenv, process.ServiceAccountDir))
		options.Connection.CSIAddress = "/csi/" + name + ".sock"
		options.Election.Enabled = true
		logger := klog.Background().WithName(name)
		sidecars.Go(func() {
			defer stop()
			if err := app.Run(klog.NewContext(ctx, logger), options); err != nil {
				logger.Error(err, "The sidecar has failed")
				failed.Store(true)
			}
		})
	}

	sidecars.Wait()
	stop()
	if failed.Load() {
		os.Exit(1)
	}
}

// A field that is set before the flags are parsed is a default that the command line can override.
func ExampleOptions_AddFlags() {
	options := app.NewOptions(app.Environment{})
	options.Work.Timeout = time.Minute
	options.Work.Workers = 10
	flags := pflag.NewFlagSet("my-driver", pflag.ExitOnError)
	options.AddFlags(flags)
	_ = flags.Parse([]string{"--worker-threads=20"})

	fmt.Println(options.Work.Timeout, options.Work.Workers)
	// Output: 1m0s 20
}

// Validate finds mistakes before anything is started. It names an option by its flag.
func ExampleOptions_Validate() {
	options := app.NewOptions(app.Environment{})
	options.Work.CloneWorkers = 0
	options.Work.Timeout = 0

	warnings, err := options.Validate()
	fmt.Println(warnings)
	fmt.Println(err)
	// Output:
	// [--cloning-protection-threads=0: the finalizers on sources of clones are never removed]
	// --timeout must be above zero, got 0s
}

// A program of your own has the whole command line of csi-provisioner, with its own version.
func ExampleMain() {
	os.Exit(app.Main("v1.2.3"))
}
