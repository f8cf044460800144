// Command drivertest tests whether a CSI driver leaks or doubles volumes when csi-provisioner crashes. It runs
// csi-provisioner on a local control plane, with a proxy in front of the driver, and kills it during and after calls.
// It creates real volumes, and deletes what the driver has returned for them. `make test-driver` runs it.
package main

import (
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/console"
)

// options are the command line.
type options struct {
	address     string
	classFile   string
	binary      string
	patience    time.Duration
	sidecarArgs []string
}

func main() {
	var o options
	flag.StringVar(&o.address, "csi-address", "", "the socket of the driver's controller service")
	flag.StringVar(&o.classFile, "class", "", "a YAML file with a StorageClass, its Secrets and, optionally, a claim")
	flag.StringVar(&o.binary, "binary", "bin/csi-provisioner", "csi-provisioner; it gets the arguments after --")
	flag.DurationVar(&o.patience, "patience", 5*time.Minute, "the limit of each wait and each call")
	flag.Parse()
	o.sidecarArgs = flag.Args()
	if o.address == "" || o.classFile == "" {
		fmt.Fprintln(os.Stderr, "drivertest: --csi-address and --class are required")
		os.Exit(2)
	}
	t := &tester{options: o, Console: console.New(os.Stdout)}
	os.Exit(console.Main("drivertest", t.run))
}
