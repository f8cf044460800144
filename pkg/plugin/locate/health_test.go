package locate

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// running returns a Deployment with leader election, whose pod runs on node "n".
func running(name string) *Deployed {
	spec := corev1.PodSpec{NodeName: "n", Containers: []corev1.Container{{Name: "csi-provisioner"}, {Name: "plugin"}, {Name: "csi-attacher"}}}
	d := sidecarsIn(workload.Of(&appsv1.Deployment{
		Namespace: "ns", Name: name,
		Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{Spec: spec}, Replicas: new(int32(1))},
	}))[0]
	pod := &corev1.Pod{Namespace: "ns", Name: name + "-5d8f7c6b9d-x2x7q", Spec: spec}
	for _, c := range spec.Containers {
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses,
			corev1.ContainerStatus{Name: c.Name, Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}})
	}
	d.Pods, d.Options = []*corev1.Pod{pod}, &options.Sidecar{Options: options.New(options.Environment{PodNamespace: "ns"})}
	d.Options.Election.Enabled = true
	return d
}

func crash(d *Deployed, container int) {
	status := &d.Pods[0].Status.ContainerStatuses[container]
	status.Ready, status.State = false, corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, Message: "first\nlast"}}
}

func TestHealth(t *testing.T) {
	t.Parallel()
	const holder = "a-5d8f7c6b9d-x2x7q_0123456789abcdef"
	// Unless a pod holds a Lease, nothing ties the workload to the driver.
	const guess = "the driver's sidecar might be in Deployment ns/a, because every other driver already has a sidecar; if so, "
	lead := func(inv *Inventory, age time.Duration) {
		inv.Leases = []*coordinationv1.Lease{lease("ns", holder, age)}
	}
	for name, tc := range map[string]struct {
		change       func(inv *Inventory, d *Deployed)
		driver, node string
		want         string // state, reason and cause begin so
	}{
		"a leader":                {change: func(inv *Inventory, _ *Deployed) { lead(inv, 0) }, want: "active"},
		"a leader without driver": {change: func(inv *Inventory, d *Deployed) { lead(inv, 0); crash(d, 1) }, want: "down DriverDown"},
		"a crashed attacher":      {change: func(inv *Inventory, d *Deployed) { lead(inv, 0); crash(d, 2) }, want: "active"},
		"the driver comes first":  {change: func(_ *Inventory, d *Deployed) { crash(d, 0); crash(d, 1) }, want: "down DriverDown"},
		"a crashed sidecar": {
			change: func(_ *Inventory, d *Deployed) { crash(d, 0) },
			want:   "down SidecarDown " + guess + "the sidecar is down: container csi-provisioner of pod a-5d8f7c6b9d-x2x7q is not running (exit code 1): last",
		},
		"a pod that does not lead":    {change: func(*Inventory, *Deployed) {}, want: "down NoLeader " + guess + "pod a-"},
		"a pod that has just started": {change: func(_ *Inventory, d *Deployed) { d.Pods[0].CreationTimestamp.Time = now }, want: "unknown  " + guess + "pod a-"},
		"a new pod that has let the lease expire": {want: "down NoLeader", change: func(inv *Inventory, d *Deployed) {
			lead(inv, 55*time.Second)
			d.Pods[0].CreationTimestamp.Time = now
		}},
		"a holder that is no pod, and a dead driver": {want: "down DriverDown", change: func(inv *Inventory, d *Deployed) {
			inv.Leases = []*coordinationv1.Lease{lease("ns", "1796005571155-9201-d", 0)}
			crash(d, 1)
		}},
		"a provisioner whose volumes are not CSI": {driver: "nfs", want: "unknown  provisioner nfs is not a CSI driver", change: func(inv *Inventory, _ *Deployed) {
			inv.NoteVolume(&corev1.PersistentVolume{Annotations: map[string]string{wellknown.AnnProvisionedBy: "nfs"}})
		}},
		"a leader without workers": {change: func(inv *Inventory, d *Deployed) { lead(inv, 0); d.Options.Work.Workers = 0 }, want: "down SidecarDown"},
		"a late clock":             {change: func(inv *Inventory, _ *Deployed) { lead(inv, 20*time.Second) }, want: "unknown"},
		"no rights on Leases":      {change: func(_ *Inventory, d *Deployed) { d.Rights = &Rights{DeniedLeases: []string{"x"}} }, want: "down MissingRights"},
		"Leases cannot be read": {change: func(inv *Inventory, d *Deployed) {
			inv.LeasesErr, d.Pod.Spec.Containers[1].Args = errors.New("no"), []string{"d"}
		}, want: "unknown"},
		"the lease of an earlier election": {change: func(inv *Inventory, d *Deployed) {
			lead(inv, time.Hour)
			d.Options.Election.Enabled, d.Rights = false, &Rights{}
		}, want: "active"},
		"no election, probe or review": {change: func(_ *Inventory, d *Deployed) { d.Options.Election.Enabled = false }, want: "unknown"},
		"a node without a pod": {node: "m", want: "down PodDown " + guess + "Deployment ns/a has no pod on node m", change: func(_ *Inventory, d *Deployed) {
			d.Options.Election.Enabled, d.Options.Node.Enabled, d.Rights = false, true, &Rights{}
		}},
		"two workloads without pods, told apart by the last holder": {change: func(inv *Inventory, d *Deployed) {
			other := running("a-b")
			d.Pods, d.Replicas, other.Pods = nil, new(int32(0)), nil
			inv.Sidecars, inv.Leases = []*Deployed{other, d}, []*coordinationv1.Lease{lease("ns", "", time.Hour)}
			inv.Leases[0].Annotations = map[string]string{wellknown.AnnLastHolder: holder}
		}, want: "down NoReplicas Deployment ns/a has"},
		"a misspelt name": {driver: "b", change: func(*Inventory, *Deployed) {}, want: "down NotInstalled no driver b is installed"},
		"a misspelt name of the only class, without CSIDriver": {driver: "b", want: "down NotInstalled", change: func(inv *Inventory, _ *Deployed) {
			lead(inv, 0)
			inv.Registered, inv.Classes = sets.New[string](), Classes{"c": fixture.Class("c").Provisioner("b").Obj()}
		}},
		"a misspelt name, and only the lease has the right one": {driver: "b", want: "down NotInstalled", change: func(inv *Inventory, _ *Deployed) {
			lead(inv, 0)
			inv.Leases[0].Name = "csi-example-com"
			inv.Registered, inv.Classes = sets.New[string](), Classes{"c": fixture.Class("c").Provisioner("b").Obj()}
		}},
		"a name that unseen pods may have": {driver: "b", change: func(inv *Inventory, _ *Deployed) { inv.PodsErr = errors.New("no") }, want: "unknown"},
		"no CSI driver":                    {driver: "example.com/nfs", change: func(*Inventory, *Deployed) {}, want: "unknown"},
	} {
		d := running("a")
		inv := &Inventory{LeasesAsOf: now, Sidecars: []*Deployed{d}, Registered: sets.New("d"), Classes: Classes{"c": fixture.Class("c").Provisioner("d").Obj()}}
		tc.change(inv, d)
		if tc.driver == "" {
			tc.driver = "d"
		}
		inv.Assign(tc.driver)
		h := inv.Health(tc.driver, inv.Leadership(tc.driver, nil), tc.node, now)
		if got := string(h.State) + " " + h.Reason + " " + h.Cause; !strings.HasPrefix(got, tc.want) || strings.Contains(got, "delete") {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

// The kubelet's statuses are imitated.
func TestHealthOfAKilledSidecar(t *testing.T) {
	t.Parallel()
	const (
		container = "container csi-provisioner of pod a-5d8f7c6b9d-x2x7q"
		waiting   = "the sidecar is down: " + container + " is not running (CrashLoopBackOff, "
		unready   = container + " is running but not ready"
		leadsNot  = "pod a-5d8f7c6b9d-x2x7q is running, but nobody holds the leader lease: "
		limit     = "its memory limit is 64Mi"
		oomKilled = "was OOMKilled, and " + limit
		killed    = "was killed, for example after a failed liveness probe or for lack of memory, and " + limit
		guess     = "the sidecar probably lacks RBAC permissions, or cannot open the socket: the driver is running, and "
	)
	outOfMemory := corev1.ContainerStateTerminated{Reason: "OOMKilled", ExitCode: 137, Message: "a log line"}
	signaled := corev1.ContainerStateTerminated{Reason: "Error", ExitCode: 137, Message: "a log line"}
	failed := corev1.ContainerStateTerminated{Reason: "Error", ExitCode: 1, Message: "a log line"}
	memory := corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}}

	for name, tc := range map[string]struct {
		previous corev1.ContainerStateTerminated
		// runsFor is zero for a container that waits for its restart.
		runsFor time.Duration
		ready   bool
		change  func(*corev1.PodSpec)
		want    string
	}{
		"out of memory": {
			previous: outOfMemory,
			want:     "down SidecarDown " + waiting + "OOMKilled exit code 137): it " + oomKilled,
		},
		"without a limit": {
			previous: outOfMemory,
			change:   func(spec *corev1.PodSpec) { spec.Containers[0].Resources.Limits = nil },
			want:     "down SidecarDown " + waiting + "OOMKilled exit code 137): it was OOMKilled, and it has no memory limit",
		},
		"with a limit for the pod": {
			previous: outOfMemory,
			change: func(spec *corev1.PodSpec) {
				spec.Containers[0].Resources.Limits = nil
				spec.Resources = &memory
			},
			want: "down SidecarDown " + waiting + "OOMKilled exit code 137): it was OOMKilled, and its pod's memory limit is 64Mi",
		},
		"only the exit code": {
			previous: signaled,
			want:     "down SidecarDown " + waiting + "exit code 137): it " + killed,
		},
		"a container that the kubelet has lost": {
			previous: corev1.ContainerStateTerminated{Reason: "ContainerStatusUnknown", ExitCode: 137, Message: "a log line"},
			want:     "down SidecarDown " + waiting + "ContainerStatusUnknown exit code 137)",
		},
		"an error of its own": {
			previous: failed,
			want:     "down SidecarDown " + waiting + "exit code 1): a log line",
		},
		"between two kills": {
			previous: outOfMemory,
			runsFor:  time.Second,
			want:     "down SidecarDown the sidecar has restarted: " + unready + "; its previous run " + oomKilled,
		},
		"between two kills, with only the exit code": {
			previous: signaled,
			runsFor:  time.Second,
			want:     "down SidecarDown the sidecar has restarted: " + unready + "; its previous run " + killed,
		},
		"between two kills, without a readiness probe": {
			previous: outOfMemory,
			runsFor:  2 * time.Minute,
			ready:    true,
			want:     "down NoLeader " + leadsNot + "its previous run " + oomKilled + "; read its log",
		},
		"right after a kill, without a readiness probe": {
			previous: outOfMemory,
			runsFor:  time.Second,
			ready:    true,
			want: "unknown  pod a-5d8f7c6b9d-x2x7q has just started, and does not hold the leader lease yet; " +
				"its previous run " + oomKilled,
		},
		"long after a kill": {
			previous: outOfMemory,
			runsFor:  time.Hour,
			want:     "down MissingRights " + guess + unready,
		},
		"right after an error of its own": {
			previous: failed,
			runsFor:  time.Second,
			want:     "down MissingRights " + guess + unready,
		},
	} {
		d := running("a")
		pod := d.Pods[0]
		pod.Spec.Containers[0].Resources = memory
		if tc.change != nil {
			tc.change(&pod.Spec)
		}

		status := &pod.Status.ContainerStatuses[0]
		status.Ready = tc.ready
		status.LastTerminationState.Terminated = &tc.previous
		status.State.Running.StartedAt.Time = now.Add(-tc.runsFor)
		if tc.runsFor == 0 {
			status.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
		}

		h := d.Health(Leadership{Err: errNoLeases, asOf: now}, "", now)
		if got := string(h.State) + " " + h.Reason + " " + h.Cause; got != tc.want {
			t.Errorf("%s:\n got %q\nwant %q", name, got, tc.want)
		}
	}
}

// The answer does not depend on which of two leaders has renewed its lease last.
func TestRivalry(t *testing.T) {
	t.Parallel()
	const both = "Deployment old/b (external-provisioner) holds the leader lease in namespace old, and Deployment ns/a holds"
	for name, tc := range map[string]struct {
		holder       string
		ours, theirs time.Duration
		want         string // in the cause; "" for no fault
	}{
		"ours has renewed last":   {holder: "b-5d8f7c6b9d-x2x7q", theirs: time.Second, want: both},
		"theirs has renewed last": {holder: "b-5d8f7c6b9d-x2x7q", ours: time.Second, want: both},
		"a holder that is no pod": {holder: "1796005571155-9201-d", theirs: time.Second, want: both},
		"theirs has expired":      {holder: "b-5d8f7c6b9d-x2x7q", theirs: 20 * time.Second},
		"theirs is released":      {ours: time.Second},
	} {
		old := running("b")
		old.Pod.Namespace, old.Options = "old", nil
		inv := &Inventory{LeasesAsOf: now, Sidecars: []*Deployed{running("a"), old}, Registered: sets.New("d"), Leases: []*coordinationv1.Lease{
			lease("ns", "a-5d8f7c6b9d-x2x7q_0123456789abcdef", tc.ours), lease("old", tc.holder, tc.theirs),
		}}
		inv.Assign()
		h, found := inv.Rivalry("d")
		if l := inv.Leadership("d", nil); found != (tc.want != "") || !strings.Contains(h.Cause, tc.want) || l.Err != nil || l.RunsOriginal() != found {
			t.Errorf("%s: %+v with leader %+v, want %q", name, h, l, tc.want)
		}
	}
}

// A managed cluster runs sidecars that no workload shows. Their drivers do not get the workload of another driver.
func TestDriverWithAnUnseenLeaderGetsNoWorkload(t *testing.T) {
	t.Parallel()
	d := running("a")
	inv := &Inventory{
		Sidecars: []*Deployed{d}, Registered: sets.New("d"), Classes: Classes{"c": fixture.Class("c").Provisioner("d").Obj()},
		Leases: []*coordinationv1.Lease{lease("kube-system", "1796005571155-9201-d", 0)}, LeasesAsOf: now,
	}
	if inv.Assign(); d.Driver != "" || len(d.Candidates) > 0 {
		t.Errorf("driver %q because %q, candidates %q, want none", d.Driver, d.Evidence, d.Candidates)
	}
}

// check gets the driver that status finds, or the drivers to choose from.
func TestIdentify(t *testing.T) {
	t.Parallel()
	heldBy := func(namespace, driver, holder string) *coordinationv1.Lease {
		l := lease(namespace, holder, 0)
		l.Name = driver
		return l
	}
	expired := lease("other", "gone", time.Hour)
	expired.Name = "x"
	const anonymous, ours = "1796005571155-9201-x", "a-5d8f7c6b9d-x2x7q_0123456789abcdef"
	for name, tc := range map[string]struct {
		drivers []string
		leases  []*coordinationv1.Lease
		arg     string
		second  bool // there is a workload "b" too
		want    string
	}{
		"no driver":                     {want: " []"},
		"the only one":                  {drivers: []string{"x"}, second: true, want: "x"},
		"named in a path":               {drivers: []string{"x", "y"}, arg: "--dir=/plugins/y/z", want: "y []"},
		"part of a longer name":         {drivers: []string{"x", "y"}, arg: "--name=sub.y", want: " [x y]"},
		"the lease wins over the name":  {drivers: []string{"x", "y"}, arg: "y", leases: []*coordinationv1.Lease{heldBy("ns", "x", "a-5d8f7c6b9d-x2x7q")}, want: "x []"},
		"a holder with the node's name": {drivers: []string{"x", "y"}, second: true, arg: "host", leases: []*coordinationv1.Lease{heldBy("ns", "x", "n")}, want: "x []"},
		"the other has its sidecar":     {drivers: []string{"x", "y"}, second: true, leases: []*coordinationv1.Lease{heldBy("ns", "x", "b-5d8f7c6b9d-x2x7q")}, want: "y []"},
		"the lease in its namespace":    {drivers: []string{"x", "y"}, leases: []*coordinationv1.Lease{heldBy("ns", "x", anonymous), heldBy("other", "y", anonymous)}, want: "x []"},
		"one is led from elsewhere":     {drivers: []string{"x", "y"}, leases: []*coordinationv1.Lease{heldBy("other", "x", anonymous)}, want: "y []"},
		"one was led from elsewhere":    {drivers: []string{"x", "y"}, leases: []*coordinationv1.Lease{expired}, want: " [x y]"},
		"only the lease has the name":   {drivers: []string{"x"}, leases: []*coordinationv1.Lease{heldBy("ns", "csi-example-com", ours)}, want: " []"},
		"the pod spec has its dots":     {arg: "--name=csi.example.com", leases: []*coordinationv1.Lease{heldBy("ns", "csi-example-com", ours)}, want: "csi.example.com []"},
		"two leases in its namespace": {
			drivers: []string{"x", "y", "z"}, second: true, want: " [x y]",
			leases: []*coordinationv1.Lease{heldBy("ns", "x", anonymous), heldBy("ns", "y", anonymous)},
		},
	} {
		d := running("a")
		d.Pod.Spec.Containers[1].Args, d.Pods[0].Spec.HostNetwork = []string{tc.arg}, tc.arg == "host"
		inv := &Inventory{Registered: sets.New(tc.drivers...), Classes: Classes{}, Leases: tc.leases, LeasesAsOf: now}
		for _, driver := range tc.drivers {
			inv.Classes[driver] = fixture.Class(driver).Provisioner(driver).Obj()
		}
		if tc.second {
			inv.Sidecars = []*Deployed{running("b")}
		}
		inv.Identify(d)
		if got := fmt.Sprint(d.Driver, " ", d.Candidates); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

func TestHasVolume(t *testing.T) {
	t.Parallel()
	at := func(node string) *csi.Topology { return &csi.Topology{Segments: map[string]string{"node": node}} }
	for name, tc := range map[string]struct {
		driver, madeOn, reachableFrom string
		current                       *csi.Topology
		want                          bool
	}{
		"of its node":                     {"d", "a", "a", nil, true},
		"of another driver":               {"other", "a", "a", nil, false},
		"of another node":                 {"d", "b", "b", at("a"), false},
		"made here with earlier topology": {"d", "a", "earlier", at("a"), true},
		"reachable when it was recorded":  {"d", "b", "a", at("later"), true},
		"reachable now":                   {"d", "b", "later", at("later"), true},
	} {
		pv := fixture.PV("v").Driver(tc.driver).Obj()
		pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-d-" + tc.madeOn}
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "node", Operator: corev1.NodeSelectorOpIn, Values: []string{tc.reachableFrom}}},
		}}}}
		op := &operations.Operation{Driver: "d", Node: "a", VolumeName: "v", Request: &csi.CreateVolumeRequest{
			AccessibilityRequirements: &csi.TopologyRequirement{Preferred: []*csi.Topology{at("a")}},
		}}
		if got := HasVolume(pv, op, tc.current); got != tc.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// A copy from a backup is not replayed, and most likely has a PersistentVolume by now.
func TestDescribedReadsARecordThatIsNotReplayed(t *testing.T) {
	t.Parallel()
	copied := lease("ns", "", 0)
	copied.Annotations = map[string]string{wellknown.AnnOperation: `{"version":99,"driver":"d","volumeName":"v"}`}
	if op := Described(operations.Record{Lease: copied, Err: errors.New("a copy")}); !HasVolume(fixture.PV("v").Driver("d").Obj(), op, nil) {
		t.Errorf("operation %+v", op)
	}
}

func TestHasVolumeTranslatesAnInTreeVolume(t *testing.T) {
	t.Parallel()
	pv := fixture.PV("v").Obj()
	pv.Spec.CSI, pv.Spec.AWSElasticBlockStore = nil, &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-1"}
	pv.Spec.NodeAffinity = topology.Affinity([]*csi.Topology{{Segments: map[string]string{corev1.LabelTopologyZone: "a"}}})
	op := &operations.Operation{Driver: "ebs.csi.aws.com", Node: "n", VolumeName: "v"}
	for zone, want := range map[string]bool{"a": true, "b": false} {
		node := &csi.Topology{Segments: map[string]string{"topology.ebs.csi.aws.com/zone": zone}}
		if got := HasVolume(pv, op, node); got != want {
			t.Errorf("zone %s: %t", zone, got)
		}
	}
}

// A pod may have acquired the Lease while the other lists were still being read.
func TestNewPodIsJudgedAsOfTheLeases(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]State{time.Second: Unknown, 2 * timeToLead: Down} {
		d := running("a")
		d.Pods[0].Status.ContainerStatuses[0].State.Running.StartedAt.Time = now.Add(-age)
		if h := d.Health(LeadershipOf("d", nil, nil, nil, now), "", now.Add(time.Hour)); h.State != want {
			t.Errorf("a pod that was %s old is %s (%s), want %s", age, h.State, h.Cause, want)
		}
	}
}
