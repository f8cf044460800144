package deleted

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	elected     = "--leader-election"
	otherDriver = "other.example.com"
	// ourSuffix follows the name of the pod in the identity of csi-provisioner. external-provisioner
	// has only that name.
	ourSuffix = "_0123456789abcdef"
)

// ourLeader is the usual sidecar: csi-provisioner, which holds the leader Lease.
var ourLeader = all(sidecarPod("storage/leader", elected), leaderLease("storage/leader"+ourSuffix))

func with(objects ...fakeapi.Object) change {
	return func(w *world) { w.others = append(w.others, objects...) }
}

// sidecarPod adds a Ready pod, NAMESPACE/NAME, with a sidecar that has these arguments. The pod names
// the driver of the volume that was added last.
func sidecarPod(key string, args ...string) change {
	return func(w *world) {
		p := &corev1.Pod{}
		p.Namespace, p.Name, _ = strings.Cut(key, "/")
		p.Spec.NodeName = "node"
		p.Spec.Containers = []corev1.Container{
			{Name: "csi-provisioner", Image: "example.com/csi-provisioner:v1", Args: args},
			{Name: "driver", Image: "example.com/driver:v1", Args: []string{"--name=" + w.pv.Spec.CSI.Driver}},
		}
		p.Status.Conditions = readyCondition()
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "csi-provisioner", Ready: true}, {Name: "driver", Ready: true}}
		with(p)(w)
	}
}

// onLast changes the object that sidecarPod or leaderLease has just added.
func onLast[T fakeapi.Object](edit func(T)) change {
	return func(w *world) { edit(w.others[len(w.others)-1].(T)) }
}

var (
	originalImage = onLast(func(p *corev1.Pod) { p.Spec.Containers[0].Image = "example.com/sig-storage/csi-provisioner:v5" })
	probed        = onLast(func(p *corev1.Pod) {
		sidecar := &p.Spec.Containers[0]
		sidecar.Args = append(sidecar.Args, "--http-endpoint=:8080")
		sidecar.ReadinessProbe = &corev1.Probe{}
		sidecar.ReadinessProbe.HTTPGet = &corev1.HTTPGetAction{Path: "/readyz", Port: intstr.FromInt32(8080)}
	})
	unready = onLast(func(p *corev1.Pod) { p.Status.ContainerStatuses[0].Ready = false })
	expired = onLast(func(l *coordinationv1.Lease) { l.Spec.RenewTime.Time = noon.Add(-time.Hour) })
)

// leaderLease adds the leader Lease of the last volume's driver. key is NAMESPACE/HOLDER.
func leaderLease(key string) change {
	return func(w *world) {
		namespace, holder, _ := strings.Cut(key, "/")
		with(&coordinationv1.Lease{
			Namespace: namespace, Name: election.LeaseName(w.pv.Spec.CSI.Driver),
			Spec: coordinationv1.LeaseSpec{
				HolderIdentity:       &holder,
				RenewTime:            &metav1.MicroTime{Time: noon},
				LeaseDurationSeconds: new(int32(120)),
			},
		})(w)
	}
}

// recordOf adds a Lease in which csi-provisioner has recorded an operation of the driver.
func recordOf(driver string) change {
	return all(leaderLease("storage/leader"+ourSuffix), onLast(func(l *coordinationv1.Lease) {
		encoded, err := operations.Encode(operations.Operation{
			Driver:           driver,
			Claim:            operations.Object{Namespace: "team", Name: "slow", UID: "slow"},
			Class:            operations.Object{Name: "c", UID: "c"},
			VolumeName:       "pvc-slow",
			PersistentVolume: operations.PersistentVolume{Provisioner: driver},
			Request:          &csi.CreateVolumeRequest{Name: "pvc-slow"},
		}, "record")
		if err != nil {
			panic(err)
		}
		l.Name = election.LeaseName(driver) + "-op-0"
		l.UID = "record"
		l.Labels = map[string]string{wellknown.LabelOperationsOf: driver}
		l.Annotations = map[string]string{wellknown.AnnOperation: encoded}
	}))
}

// inWorkload gives the last pod a workload of the kind, whose template has these arguments.
func inWorkload(kind string, args ...string) change {
	return func(w *world) {
		p := w.others[len(w.others)-1].(*corev1.Pod)
		p.OwnerReferences = owner("apps/v1", kind, "controller")
		meta := metav1.ObjectMeta{Namespace: p.Namespace, Name: "controller"}
		template := corev1.PodTemplateSpec{Spec: *p.Spec.DeepCopy()}
		template.Spec.Containers[0].Args = args

		switch kind {
		case "StatefulSet":
			with(&appsv1.StatefulSet{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Template: template}})(w)
		case "DaemonSet":
			with(&appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{Template: template}})(w)
		case "Deployment":
			p.OwnerReferences = owner("apps/v1", "ReplicaSet", "controller-12345")
			p.Labels = map[string]string{"pod-template-hash": "12345"}
			with(&appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Template: template}})(w)
		}
	}
}

// ofOtherDriver makes the changes for a Bound volume of another driver.
func ofOtherDriver(changes ...change) change {
	return func(w *world) {
		own := w.pv
		healthy("other")(w)
		w.pv.Spec.CSI.Driver = otherDriver
		all(changes...)(w)
		w.pv = own
	}
}

// seenOfSidecar reads a cluster state for the command, and describes what it has about the sidecar.
func (s *served) seenOfSidecar(commandLine string) string {
	s.t.Helper()
	o := s.command(commandLine).Shared().Options
	var state *clusterState
	s.inSimulatedTime(func(ctx context.Context) { _, state = s.read(ctx, o) })

	d := state.drivers[driverName]
	facts := map[string]bool{
		"ours":     d.serving.IsOurs(),
		"original": d.serving.IsOriginal(),
		"rival":    d.serving.HasRival,
		"active":   d.isActive,
		"delay=" + d.objects.Settings.DeleteDelay.String(): d.serving.DelayFlag != nil,
		"prefix=" + d.objects.Settings.VolumeNamePrefix:    d.objects.Settings.VolumeNamePrefix != "pvc",
	}
	maps.DeleteFunc(facts, func(_ string, isTrue bool) bool { return !isTrue })
	return strings.Join(slices.Sorted(maps.Keys(facts)), " ")
}

// Only csi-provisioner enforces a delete delay, so the promise needs proof that it serves the driver.
// The volume was released an hour ago, and its class has a delay of a day unless the case removes it.
func TestPromiseRestsOnWhatIsSeenOfTheSidecar(t *testing.T) {
	t.Parallel()
	const (
		protected    = "exit 0 reserved | the volume is protected now, .*"
		mayBeGone    = "exit 1 reserved | reserved, but the data may be gone: "
		unenforced   = mayBeGone + "nothing shows that the sidecar enforces its delete delay .*"
		ignored      = mayBeGone + "external-provisioner deletes a released volume immediately .*"
		undelayed    = mayBeGone + "it has no delete delay .*"
		flagIsUnseen = mayBeGone + "it shows no delete delay, and the sidecar's --delete-delay is unknown .*"
		aDay         = "--delete-delay=24h"
	)
	ourLease := leaderLease("storage/leader" + ourSuffix)
	leaderWith := func(args ...string) change {
		return all(noDelay, sidecarPod("storage/leader", append(args, elected)...), ourLease)
	}
	tenantLeader := all(sidecarPod("tenant/leader", elected, aDay), leaderLease("tenant/leader"+ourSuffix))
	nextLacksFlag := func(kind string) change {
		return all(noDelay, sidecarPod("storage/one", aDay), probed, inWorkload(kind, "--http-endpoint=:8080"))
	}
	recordedWithFlag := all(noDelay, recordOf(driverName), sidecarPod("storage/leader", aDay), inWorkload("StatefulSet", aDay))
	probing := func(edit func(*corev1.Probe)) change {
		return all(sidecarPod("storage/one"), probed, onLast(func(p *corev1.Pod) { edit(p.Spec.Containers[0].ReadinessProbe) }))
	}
	naming := func(drivers ...string) change {
		return onLast(func(p *corev1.Pod) { p.Spec.Containers[1].Args = drivers })
	}
	unnamed := func(key string) change { return all(sidecarPod(key), probed, naming()) }
	otherClass := with(fixture.Class("other").Provisioner(otherDriver).Obj())
	registered := with(&storagev1.CSIDriver{Name: driverName})
	// This sidecar doesn't name its driver, and the cluster has two.
	nameless := all(otherClass, unnamed("storage/one"))
	// Only the sidecar of the other driver has a delay.
	twoInOnePod := onLast(func(p *corev1.Pod) {
		other := *p.Spec.Containers[0].DeepCopy()
		other.Name = "other-provisioner"
		other.Args = append(other.Args, aDay, "--csi-address=/"+otherDriver+"/csi.sock")
		p.Spec.Containers[0].Args = append(p.Spec.Containers[0].Args, "--csi-address=/"+driverName+"/csi.sock")
		p.Spec.Containers = append(p.Spec.Containers, other)
	})
	// Nothing but the PV names the driver, and the PV has a copy of the delay.
	classless := all(onVolume(wellknown.AnnDeleteDelay, "24h"), func(w *world) {
		w.class.Provisioner = otherDriver
		w.pv.Spec.StorageClassName = "gone"
	})
	fromConfigMap := all(
		with(&corev1.ConfigMap{
			Namespace: "storage", Name: "settings",
			Data: map[string]string{"DELAY": "24h"},
		}),
		sidecarPod("storage/leader", elected, "--delete-delay=$(DELAY)"),
		onLast(func(p *corev1.Pod) {
			settings := &corev1.ConfigMapEnvSource{Name: "settings"}
			p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: settings}}
		}),
	)

	for name, tc := range map[string]struct {
		world change
		flags string
		// forbidden are the requests that the user may not send.
		forbidden  []string
		seen, want string
	}{
		"nothing is seen":       {world: all(), want: unenforced},
		"our leader":            {world: ourLeader, seen: "active delay=0s ours", want: protected},
		"only our Lease":        {world: ourLease, seen: "active ours", want: protected},
		"our Lease has expired": {world: all(ourLeader, expired), seen: "delay=0s", want: unenforced},
		"a pod without a Lease": {world: sidecarPod("storage/leader", elected), seen: "delay=0s", want: unenforced},
		"another driver's":      {world: ofOtherDriver(ourLeader), want: unenforced},
		"our record":            {world: recordOf(driverName), seen: "active ours", want: protected},
		"another one's record":  {world: ofOtherDriver(recordOf(otherDriver)), want: unenforced},
		"the original leads": {
			world: all(sidecarPod("storage/leader", elected), leaderLease("storage/leader")),
			seen:  "active delay=0s original", want: ignored,
		},
		"the original leads in another namespace": {
			world: all(ourLeader, sidecarPod("old/leader", elected), leaderLease("kube-system/old")),
			seen:  "active original rival", want: ignored,
		},

		"a probe without an election": {world: all(sidecarPod("storage/one"), probed), seen: "active delay=0s ours", want: protected},
		"a probe that fails":          {world: all(sidecarPod("storage/one"), probed, unready), seen: "delay=0s", want: unenforced},
		"neither a probe nor a Lease": {world: sidecarPod("storage/one"), seen: "delay=0s", want: unenforced},
		"the image of the original":   {world: all(sidecarPod("storage/one"), originalImage), seen: "delay=0s original", want: ignored},
		"a probe in one of two sidecars": {
			world: all(sidecarPod("storage/one"), probed, sidecarPod("storage/two")),
			seen:  "active delay=0s", want: unenforced,
		},

		"a probe of another path": {world: probing(func(p *corev1.Probe) { p.HTTPGet.Path = "/healthz" }), seen: "active delay=0s", want: unenforced},
		"a probe of another port": {world: probing(func(p *corev1.Probe) { p.HTTPGet.Port.IntVal++ }), seen: "active delay=0s", want: unenforced},
		"a probe without HTTP":    {world: probing(func(p *corev1.Probe) { p.HTTPGet = nil }), seen: "active delay=0s", want: unenforced},
		"a probe beside the original's Lease": {
			world: all(sidecarPod("storage/one"), probed, leaderLease("storage/old")),
			seen:  "active original rival", want: ignored,
		},
		"our Lease beats the image": {
			world: all(sidecarPod("storage/leader", elected), originalImage, ourLease),
			seen:  "active delay=0s ours", want: protected,
		},
		"our Lease from the future hides no other": {
			world: all(leaderLease("kube-system/old"), ourLease, onLast(func(l *coordinationv1.Lease) { l.Spec.RenewTime.Time = noon.Add(time.Hour) })),
			seen:  "active original rival", want: ignored,
		},
		"our record has expired":           {world: all(recordOf(driverName), expired), want: unenforced},
		"a node has the name of the Lease": {world: leaderLease("kube-node-lease/node" + ourSuffix), want: unenforced},

		"the sidecar may serve either driver": {world: nameless, want: unenforced},
		"only this driver has a CSIDriver": {
			world: all(nameless, registered),
			seen:  "active delay=0s ours", want: protected,
		},
		"only this driver is on a node": {
			world: all(nameless, with(fixture.CSINode("node", driverName, nil))),
			seen:  "active delay=0s ours", want: protected,
		},
		"the other driver has a leader": {
			world: all(nameless, ofOtherDriver(leaderLease("kube-system/old"))),
			seen:  "active delay=0s ours", want: protected,
		},
		"a hidden workload may serve this driver": {
			world: all(nameless, registered), forbidden: []string{"list deployments"}, want: unenforced,
		},
		"either of two sidecars may serve it": {world: all(nameless, unnamed("storage/two"), registered), want: unenforced},
		"both serve the only driver": {
			world: all(unnamed("storage/one"), unnamed("storage/two")),
			seen:  "active delay=0s ours", want: protected,
		},
		"a second driver may be hidden": {world: unnamed("storage/one"), forbidden: []string{"list csidrivers"}, want: unenforced},
		"the pod names both drivers":    {world: all(nameless, naming(driverName, otherDriver)), want: unenforced},
		"its record is of the other driver": {
			world: all(otherClass, registered, unnamed("storage/leader"), recordOf(otherDriver)), want: unenforced,
		},
		"its record is of an unknown driver": {world: all(unnamed("storage/leader"), recordOf(otherDriver)), want: unenforced},
		"a nameless probe beside the original's Lease": {
			world: all(unnamed("storage/one"), leaderLease("kube-system/old")),
			seen:  "active original rival", want: ignored,
		},
		"the original serves a driver without a class": {
			world: all(classless, sidecarPod("storage/one"), originalImage),
			seen:  "delay=0s original", want: ignored,
		},
		"the pod has a sidecar for each driver": {
			world: all(noDelay, otherClass, sidecarPod("storage/leader", elected), twoInOnePod, ourLease),
			seen:  "active delay=0s ours", want: undelayed,
		},
		"the other driver's pod is named like our leader": {
			world: all(noDelay, ofOtherDriver(sidecarPod("storage/leader", elected, aDay)), leaderLease("unseen/leader"+ourSuffix)),
			seen:  "active ours", want: flagIsUnseen,
		},
		"the other driver's leader is named like ours": {
			world: all(noDelay, ofOtherDriver(sidecarPod("storage/leader", elected, aDay), ourLease), ourLease),
			seen:  "active ours", want: flagIsUnseen,
		},

		"a tenant's Lease beside our leader": {
			world: all(ourLeader, leaderLease("a-tenant/leader"+ourSuffix)),
			seen:  "active ours", want: protected,
		},
		"a tenant's record beside the original": {
			world: all(sidecarPod("storage/one"), originalImage, recordOf(driverName), onLast(func(l *coordinationv1.Lease) { l.Namespace = "tenant" })),
			seen:  "active delay=0s original rival", want: ignored,
		},
		"a denied account has a kubeconfig": {
			world: all(sidecarPod("guest/leader", elected, "--kubeconfig=/etc/guest"), leaderLease("guest/leader"+ourSuffix)),
			seen:  "active ours", want: protected,
		},
		"a tenant's probe":  {world: all(sidecarPod("tenant/one", aDay), probed), seen: "active", want: unenforced},
		"a tenant's leader": {world: tenantLeader, seen: "active rival", want: unenforced},
		"a tenant's Lease beside the original": {
			world: all(sidecarPod("storage/one"), originalImage, leaderLease("tenant/leader"+ourSuffix)),
			seen:  "active original rival", want: ignored,
		},
		"a tenant's sidecar beside ours": {
			world: all(leaderWith(), sidecarPod("a-tenant/leader", aDay, "--volume-name-prefix=tenant")),
			seen:  "active delay=0s ours", want: undelayed,
		},
		"a tenant's leader beside ours": {
			world: all(leaderWith(), tenantLeader),
			seen:  "active delay=0s ours", want: undelayed,
		},
		"a tenant's leader beside the original": {
			world: all(sidecarPod("storage/one"), originalImage, tenantLeader),
			seen:  "delay=0s original", want: ignored,
		},
		"a denied sidecar has taken the lead": {
			world: all(sidecarPod("storage/standby", elected), sidecarPod("tenant/leader", elected, "--leader-election-namespace=storage"), ourLease),
			seen:  "active rival", want: unenforced,
		},
		"a copy in kube-system hides no Lease there": {
			world: all(ourLeader, leaderLease("kube-system/old"), sidecarPod("kube-system/copy", elected)),
			seen:  "active original rival", want: ignored,
		},
		"a tenant's pod hides no Lease that it claims": {
			world: all(ourLeader, leaderLease("unseen/old"), sidecarPod("tenant/old", elected, "--leader-election-namespace=unseen")),
			seen:  "active original rival", want: ignored,
		},
		"a namesake hides no Lease of a real sidecar": {
			world: all(
				ourLeader, sidecarPod("storage/old", elected, "--leader-election-namespace=shared"), leaderLease("shared/old"),
				sidecarPod("shared/old", elected),
			),
			seen: "active original rival", want: ignored,
		},

		"the reviews are forbidden": {
			world: leaderWith(aDay), forbidden: []string{"create subjectaccessreviews"},
			seen: "active delay=24h0m0s ours", want: protected,
		},
		"the Leases are hidden": {world: ourLeader, forbidden: []string{"list leases"}, seen: "delay=0s", want: unenforced},
		"the pods are hidden":   {world: leaderWith(aDay), forbidden: []string{"list pods"}, seen: "active ours", want: flagIsUnseen},
		"only its namespace is visible": {
			world: leaderWith(aDay), flags: "--leader-election-namespace=storage", forbidden: []string{"list pods", "list leases"},
			seen: "active delay=24h0m0s ours", want: protected,
		},

		"it has the flag":              {world: leaderWith(aDay), seen: "active delay=24h0m0s ours", want: protected},
		"it lacks the flag":            {world: leaderWith(), seen: "active delay=0s ours", want: undelayed},
		"its delay has ended":          {world: leaderWith("--delete-delay=1h"), seen: "active delay=1h0m0s ours", want: mayBeGone + "its delete delay ended .*"},
		"it has another flag":          {world: leaderWith("--volume-name-prefix=own"), seen: "active delay=0s ours prefix=own", want: undelayed},
		"a ConfigMap may have changed": {world: all(noDelay, fromConfigMap, ourLease), seen: "active ours", want: flagIsUnseen},
		"another driver's sidecar has the flag": {
			world: all(leaderWith(), ofOtherDriver(sidecarPod("storage/first", aDay, "--volume-name-prefix=other"))),
			seen:  "active delay=0s ours", want: undelayed,
		},
		"only a standby has the flag": {
			world: all(leaderWith(), sidecarPod("storage/standby", elected, aDay)),
			seen:  "active delay=0s ours", want: undelayed,
		},
		"only the next pod has the flag": {
			world: all(noDelay, sidecarPod("storage/leader", elected), inWorkload("StatefulSet", elected, aDay), ourLease),
			seen:  "active delay=0s ours", want: undelayed,
		},
		"a StatefulSet's next pod lacks the flag": {world: nextLacksFlag("StatefulSet"), seen: "active ours", want: flagIsUnseen},
		"a Deployment's next pod lacks the flag":  {world: nextLacksFlag("Deployment"), seen: "active ours", want: flagIsUnseen},
		"a DaemonSet's next pod lacks the flag":   {world: nextLacksFlag("DaemonSet"), seen: "active ours", want: flagIsUnseen},
		"only the template can be seen": {
			world: recordedWithFlag, forbidden: []string{"list pods"},
			seen: "active ours", want: flagIsUnseen,
		},
		"both the pod and the template have the flag": {world: recordedWithFlag, seen: "active delay=24h0m0s ours", want: protected},
		"a rollout is under way": {
			world: all(recordedWithFlag, onLast(func(set *appsv1.StatefulSet) { set.Spec.Template.Spec.Containers[0].Image += "-next" })),
			seen:  "active ours", want: flagIsUnseen,
		},
		"the flag of a second sidecar cannot be read": {
			world: all(recordedWithFlag, sidecarPod("storage/two", "--delete-delay=$(UNSET)")),
			seen:  "active ours", want: flagIsUnseen,
		},
		"the flag is invalid": {world: leaderWith("--delete-delay=soon"), seen: "active ours", want: flagIsUnseen},
		"a second leader is out of sight": {
			world: all(leaderWith(aDay), leaderLease("unseen/leader"+ourSuffix)),
			seen:  "active ours", want: flagIsUnseen,
		},
		"a sidecar without the flag has an election of its own": {
			world: all(leaderWith(aDay), sidecarPod("storage/two", elected, "--leader-election-namespace=other")),
			seen:  "active ours", want: flagIsUnseen,
		},
		"only the command has the flags": {
			world: leaderWith(), flags: aDay + " --volume-name-prefix=typed",
			seen: "active delay=0s ours", want: undelayed,
		},
		"the command's flags stand in for unseen ones": {
			world: all(noDelay, ourLease), flags: aDay + " --volume-name-prefix=typed",
			seen: "active delay=24h0m0s ours prefix=typed", want: protected,
		},
		"the command's flag proves no sidecar": {world: noDelay, flags: aDay, seen: "delay=24h0m0s", want: unenforced},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, tc.world)
			for _, request := range tc.forbidden {
				s.interferences = append(s.interferences, failing(request, 1, forbidden(request)))
			}

			command := "undelete data -n team " + tc.flags
			if got := s.seenOfSidecar(command); got != tc.seen {
				t.Errorf("the cluster state has %q about the sidecar, want %q", got, tc.seen)
			}
			s.checkRun(command, tc.want)
		})
	}
}

// Each case needs another kind of object to get from the API server to the sidecar's guards.
func TestForecastRestsOnEveryList(t *testing.T) {
	t.Parallel()
	const (
		erased  = "v is Released, erased in now, rebinds no: it has no delete delay, or the delay has ended"
		removed = "v is Released, erased in now, rebinds no: only the PersistentVolume is removed: "
		held    = "v is Released, erased in held, rebinds no: "
	)
	onNode := func(name string) change {
		return func(w *world) {
			onLostNode(w)
			w.pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values = []string{name}
		}
	}
	nodes := with(fixture.Node("a", nil), fixture.Node("b", nil))
	twin := all(nodes, onNode("a"), healthy("twin"), onNode("b"), func(w *world) { w.pv.Spec.CSI.VolumeHandle = "handle-v" })
	inNFSDirectory := func(w *world) {
		w.pv.Spec.CSI.Driver = "nfs.csi.k8s.io"
		w.pv.Annotations[wellknown.AnnProvisionedBy] = "nfs.csi.k8s.io"
		w.pv.Spec.CSI.VolumeHandle = "server#export#data#v#"
		w.pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "server", "share": "/export", "subdir": "data"}
	}
	staticNFS := with(fixture.PV("static").NFS("server", "/export/data").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
	rebinding := all(onClass(wellknown.AnnRebind, "true"), ourLeader)
	collectorOff := onLast(func(p *corev1.Pod) {
		p.Spec.Containers[1].Args = append(p.Spec.Containers[1].Args, "--enable-orphan-vol-gc=false")
	})
	ofCollector := all(noVolumes, heldClaim("data"), pvDeleted, ofMayastor, sidecarPod("storage/one"))
	due := all(noDelay, ourLeader)

	for name, tc := range map[string]struct {
		world change
		want  string
	}{
		"the class has a delay":   {ourLeader, "v is Released, erased in 23h, rebinds no"},
		"nothing holds it":        {due, erased},
		"it is attached":          {all(due, attached), held + ".*attached.*"},
		"another one is attached": {all(due, healthy("other"), attached), erased},
		"a PVC asks for it":       {all(due, withClaim(fixture.Claim("asking").Volume("v"))), held + ".*team/asking.*"},
		"it has a twin":           {all(due, twin), removed + ".*old-twin.*"},
		"its twin is on another node": {
			all(noDelay, sidecarPod("storage/one", "--node-deployment"), probed, twin),
			erased,
		},
		"a static PV has its directory": {
			all(inNFSDirectory, ourLeader, phase(corev1.VolumeReleased, 25*time.Hour), staticNFS),
			"v is Released, .*PersistentVolume static.*",
		},

		"its class rebinds": {rebinding, "v is Released, erased in 23h, rebinds yes"},
		"its namespace is newer": {
			all(rebinding, inNamespace(namespaceFacts{created: noon})),
			"v is Released, erased in 23h, rebinds no",
		},
		"its namespace is gone": {
			all(rebinding, inNamespace(namespaceFacts{isMissing: true})),
			"v is Released, erased in 23h, rebinds no",
		},
		"its namespace is Terminating": {all(ourLeader, boundTo("data"), namespaceDeleted), "v is Terminating, .*"},
		"its PVC is Terminating":       {all(ourLeader, boundTo("data"), deleting("data")), "v is Terminating, .*"},
		"its PVC is healthy":           {all(ourLeader, boundTo("data")), ""},
		"its PVC was in another namespace": {
			all(ourLeader, func(w *world) { w.pv.Spec.ClaimRef.Namespace = "shop" }), "",
		},

		"its node exists":  {all(ourLeader, nodes, onNode("a")), "v is Released, erased in 23h, rebinds no"},
		"its node is gone": {all(ourLeader, nodes, onNode("c")), "v is Released, .* local to node c, which no longer exists.*"},

		"its driver collects garbage": {ofCollector, "old-data is Terminating, .* Copy the files .*"},
		"its driver doesn't":          {all(ofCollector, collectorOff, probed), "old-data is Terminating, [^|]*"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, tc.world).checkRun("deleted -n team", tc.want)
		})
	}
}

// The pods take 35 seconds to arrive, which is longer than the leader Lease lasts.
func TestListsTakeLongerThanALeaseLasts(t *testing.T) {
	t.Parallel()
	slowPods := func(_ *served, request string, _ int) error {
		if request == "list pods" {
			time.Sleep(35 * time.Second)
		}
		return nil
	}
	brief := onLast(func(l *coordinationv1.Lease) { l.Spec.LeaseDurationSeconds = new(int32(15)) })

	for name, tc := range map[string]struct {
		world change
		want  string
	}{
		"our leader":             {all(ourLeader, brief), "v is Released, erased in 22h, rebinds no"},
		"our leader has stopped": {all(ourLeader, expired), "v is Released, erased in 22h, rebinds no | No Lease shows .*"},
		"the original is back": {
			all(sidecarPod("storage/leader", elected), leaderLease("storage/leader"), brief),
			"v is Released, erased in now, rebinds no: external-provisioner deletes .*",
		},
		"the delay ends meanwhile": {
			all(ourLeader, brief, phase(corev1.VolumeReleased, 24*time.Hour-20*time.Second)),
			"v is Released, erased in now, rebinds no: it has no delete delay, or the delay has ended",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, tc.world, slowPods).checkRun("deleted -n team", tc.want)
		})
	}
}

// Without an answer to its review, the tenant's pod would pass for the sidecar.
func TestDownloadStarvesNoReview(t *testing.T) {
	t.Parallel()
	var isDownloading atomic.Bool
	narrowLink := func(_ *served, request string, _ int) error {
		switch request {
		case "list persistentvolumes":
			isDownloading.Store(true)
			time.Sleep(10 * time.Second)
			isDownloading.Store(false)
		case "create subjectaccessreviews":
			time.Sleep(time.Millisecond) // A download that was sent earlier has begun by then.
			if isDownloading.Load() {
				return errUnavailable
			}
		}
		return nil
	}

	s := serve(t, all(sidecarPod("tenant/one"), probed), narrowLink)
	s.checkRun("deleted -n team", "v is Released, .* | No Lease shows .*")
}
