// This program is a driver that embeds the sidecar, and has a client-go elector of its own. Build it
// together with one of the other files in this directory.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/csi-sidecars/external-provisioner/pkg/app"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

func main() {
	options := app.NewOptions(app.ReadEnvironment(os.Getenv, process.ServiceAccountDir))
	name := pflag.String("elector-name", "", "The label of the driver's elector in the metrics.")
	options.AddFlags(pflag.CommandLine)
	pflag.Parse()

	config, err := clientcmd.BuildConfigFromFlags("", options.Connection.Kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	lock, err := resourcelock.NewFromKubeconfig(resourcelock.LeasesResourceLock, options.Election.Namespace, "my-driver",
		resourcelock.ResourceLockConfig{Identity: "me"}, config, time.Minute)
	if err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Name:          *name,
		Lock:          lock,
		LeaseDuration: 2 * time.Minute,
		RenewDeadline: time.Minute,
		RetryPeriod:   time.Second,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) {},
			OnStoppedLeading: func() {},
		},
	})
	log.Fatal(app.Run(ctx, options))
}
