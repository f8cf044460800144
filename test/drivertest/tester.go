package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/console"
	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
)

// tester is one run.
type tester struct {
	options
	*console.Console
	cluster *cluster.Cluster // if it is nil, the run starts its own

	manifest manifest
	dir      string
	driver   *grpc.ClientConn
	segment  map[string]string // of the node; nil without topology
	node     string
	sidecar  *cluster.Process
	stops    []func() // for the control plane and the proxy
	shown    sets.Set[string]

	// The proxy's handlers change only these.
	ledger   ledger
	nextKill atomic.Pointer[kill]
}

// run returns nil if the driver has passed. However it ends, it tries to delete the volumes that it has created.
func (t *tester) run(ctx context.Context) (err error) {
	if t.manifest, err = readManifest(t.classFile); err != nil {
		return err
	}
	t.Printf("This test creates %d REAL volumes of %s each with the driver at %s.\n",
		len(scenarios), t.manifest.claim.Spec.Resources.Requests.Storage(), t.address)
	t.Printf("It deletes them whatever the reclaim policy and the annotations of the class, also after Ctrl-C.\n")
	t.Printf("WARNING: some drivers return an existing directory, share or bucket, by parameters that this test does not know.\n" +
		"Unless the volume's ID reveals it, the test then ERASES that data.\n" +
		"If this class may do so, press Ctrl-C now, before the first volume is created.\n")
	if t.driver, err = csiproxy.Dial(t.address); err != nil {
		return err
	}
	defer t.driver.Close()
	if t.dir, err = os.MkdirTemp("", "drivertest-"); err != nil {
		return err
	}
	t.shown = sets.New[string]()

	err = t.Run(ctx, t.steps())
	t.stop()
	if err == nil {
		err = errors.Join(t.ledger.err(), t.findLeaks(ctx))
	}
	t.deleteRemaining(context.WithoutCancel(ctx))
	err = t.conclude(err)
	if err != nil && t.sidecar != nil {
		t.Printf("The log of csi-provisioner is in %s.\n", t.dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(t.dir))
}

func (t *tester) steps() []console.Step {
	steps := []console.Step{
		{Title: "Ask the driver what it is", Do: t.inspectDriver},
		{Title: "Start a Kubernetes control plane on loopback ports, and csi-provisioner", Do: t.start},
	}
	for i, s := range scenarios {
		play := func(ctx context.Context) error { return t.play(ctx, s, fmt.Sprint("drivertest-", i+1)) }
		steps = append(steps, console.Step{Title: s.title, Do: play})
	}
	return append(steps, console.Step{Title: "Delete the remaining claims", Do: t.deleteClaims})
}

// stop stops all programs, and waits until the driver has answered the calls that are in flight.
func (t *tester) stop() {
	t.nextKill.Store(nil)
	if t.sidecar != nil {
		t.sidecar.Stop(0)
		t.Printf("\nWait for the driver's last answers, and check what is left\n")
	}
	for _, stop := range t.stops {
		stop()
	}
}

// findLeaks reports the volumes that exist although Kubernetes has nothing left.
func (t *tester) findLeaks(ctx context.Context) error {
	for _, v := range t.ledger.remaining() {
		t.ledger.report("LEAKED: %s outlived its claim without a PersistentVolume", v)
	}
	if t.ledger.before == nil {
		return nil
	}
	listed, err := t.settledList(ctx)
	if err != nil {
		return err
	}
	for _, v := range t.undeleted(listed) {
		t.ledger.report("LEAKED: %s is still listed after DeleteVolume answered OK; delete it by hand", v)
	}
	for _, id := range sets.List(listed.Difference(t.ledger.before)) {
		if !t.ledger.owns(id) {
			t.ledger.report("UNKNOWN: %s is new, but no call returned it; it has leaked unless somebody else created it", id)
		}
	}
	return nil
}

// settledList lists the driver's volumes. It first gives those that were deleted time to vanish.
func (t *tester) settledList(ctx context.Context) (listed sets.Set[string], err error) {
	deadline := time.Now().Add(t.patience)
	err = wait.PollUntilContextCancel(ctx, 2*time.Second, true, func(ctx context.Context) (bool, error) {
		ctx, cancel := t.withPatience(ctx)
		defer cancel()
		listed, err = csiproxy.VolumeIDs(ctx, t.driver)
		undeleted := t.undeleted(listed)
		for _, v := range undeleted {
			t.logOnce(fmt.Sprintf("ListVolumes still has %s; waiting up to %s", v, t.patience))
		}
		return len(undeleted) == 0 || time.Now().After(deadline), err
	})
	return listed, err
}

// undeleted returns the volumes that are listed although DeleteVolume has answered OK.
func (t *tester) undeleted(listed sets.Set[string]) (volumes []volume) {
	for _, v := range t.ledger.all() {
		if v.deleted && listed.Has(v.id) {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// deleteRemaining deletes the volumes of this run that csi-provisioner has not deleted.
func (t *tester) deleteRemaining(ctx context.Context) {
	for _, v := range t.ledger.remaining() {
		ctx, cancel := t.withPatience(ctx)
		retries := wait.Backoff{Duration: time.Second, Factor: 2, Steps: 4}
		err := wait.ExponentialBackoffWithContext(ctx, retries, func(ctx context.Context) (bool, error) {
			_, err := t.deleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: v.id, Secrets: v.secrets})
			return err == nil, nil
		})
		cancel()
		if err != nil {
			t.ledger.report("LEFT: %s could not be deleted; delete it by hand", v)
		}
	}
}

// conclude prints the findings and returns the result of the run. err is that of its steps.
func (t *tester) conclude(err error) error {
	findings := t.ledger.result()
	t.Printf("\n")
	for _, finding := range findings {
		t.Printf("%s\n", finding)
	}
	switch {
	case err != nil:
		return err
	case len(findings) > 0:
		return errors.New("FAILED: see the findings above")
	}
	t.Printf("PASSED: %d volumes were created and deleted; none leaked, none doubled.\n", len(t.ledger.all()))
	return nil
}

func (t *tester) withPatience(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, t.patience, fmt.Errorf("%s have passed; PATIENCE allows more", t.patience))
}

func (t *tester) logOnce(line string) {
	if !t.shown.Has(line) {
		t.shown.Insert(line)
		t.Logf("%s", line)
	}
}
