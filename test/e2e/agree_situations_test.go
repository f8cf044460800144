package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	ourImage      = "example.com/csi-provisioner:v1.1.0"
	originalImage = "registry.k8s.io/sig-storage/csi-provisioner:v5.3.0"
	ourHolder     = controllerPod + "_0123456789abcdef"
)

// mixedCluster has a driver whose sidecar runs. The sidecars of its other drivers are only objects.
type mixedCluster struct {
	*installed
	// slow and refused are classes: the driver does not answer for the first, and refuses the second.
	slow, refused string
}

func newMixedCluster(t *testing.T) *mixedCluster {
	t.Helper()
	wrong := map[string]string{"type": "wrong"}
	driver := memdriver.Config{Name: "block.csi.example.com", Habits: memdriver.Habits{WrongParameters: wrong}}
	m := &mixedCluster{installed: install(t, cluster.StartForTest(t, cluster.Options{Scheduler: true}), driver, ourImage, sidecar.AccountName)}
	m.report(runs, runs)
	m.slow, m.refused = m.Class(t, fixture.Class("slow")), m.Class(t, fixture.Class("wrong").Parameters(wrong))
	o := m.Options("--leader-election", "--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m",
		"--timeout=10m", "--shutdown-drain-timeout=1s",
		"--retry-interval-start=10m", "--retry-interval-max=10m") // so that nothing changes between two commands
	o.Env = append(o.Env, "POD_NAME="+controllerPod)
	sidecar.Start(t, o)
	return m
}

// another installs a driver with a class and a ready pod.
func (m *mixedCluster) another(driver, image, account string) *installed {
	in := install(m.t, m.Cluster, memdriver.Config{Name: driver}, image, account)
	in.defaultClass()
	in.report(runs, runs)
	return in
}

// lead creates the driver's leader lease in the namespace, last renewed so long ago.
func (in *installed) lead(driver, holder string, age time.Duration) {
	seconds := int32(15)
	if age == 0 {
		seconds = 3600 // Nobody renews it.
	}
	cluster.Create(in.t, in.Client.CoordinationV1().Leases(in.Namespace).Create, &coordinationv1.Lease{
		Name: strings.ReplaceAll(driver, ".", "-"),
		Spec: coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, RenewTime: &metav1.MicroTime{Time: time.Now().Add(-age)}},
	})
}

// addWorkload creates a further Deployment in the namespace, and returns its ready pod.
func (in *installed) addWorkload(name, image string, change func(*corev1.PodSpec)) *corev1.Pod {
	d := deploy.Decode[appsv1.Deployment](in.t, deploy.Objects(in.t, "deployment.yaml")[0])
	d.Namespace, d.Name, d.Spec.Replicas = in.Namespace, name, new(int32(1))
	d.Spec.Selector.MatchLabels = map[string]string{"app": name}
	d.Spec.Template.Labels = d.Spec.Selector.MatchLabels
	d.Spec.Template.Spec.ServiceAccountName, d.Spec.Template.Spec.Containers[0].Image = sidecar.AccountName, image
	change(&d.Spec.Template.Spec)
	cluster.Create(in.t, in.Client.AppsV1().Deployments(in.Namespace).Create, d)
	return in.createReadyPodOf(in.Namespace, &d.Spec.Template)
}

// addClass creates a class of any provisioner.
func (m *mixedCluster) addClass(b *fixture.ClassBuilder, provisioner string, annotations map[string]string) string {
	class := b.Provisioner(provisioner).Obj()
	class.Annotations = annotations
	return cluster.Create(m.t, m.Client.StorageV1().StorageClasses().Create, class).Name
}

func (in *installed) checked(d *diagnosis) checkedWorkload {
	return d.checks[in.Namespace+"/controller"]
}

// situations each arrange something in the cluster, and return what verifies the answers to it.
var situations = []struct {
	name    string
	needs   cluster.Feature
	arrange func(m *mixedCluster) func(*testing.T, *diagnosis)
}{
	{name: "claims were deleted", arrange: arrangeDeletedClaims},
	{name: "the leader has stopped renewing, and its pod is ready", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		in := m.another("stale.csi.example.com", ourImage, sidecar.AccountName)
		in.lead(in.Driver.Name(), ourHolder, 55*time.Second)
		return func(t *testing.T, d *diagnosis) {
			status := d.driver(in.Driver.Name()).Sidecar
			expect(t, status.State == "down" && strings.Contains(in.checked(d).Works.Reason, status.Cause), "a sidecar that is down, for the same cause in both commands", status, in.checked(d).Works)
		}
	}},
	{name: "one driver lacks its rights, and another is dead", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		denied := m.another("denied.csi.example.com", ourImage, "no-rights")
		denied.report(unready, runs)
		denied.pendingClaim(fixture.Claim("denied").Class(denied.defaultClass()))
		dead := m.another("dead.csi.example.com", ourImage, sidecar.AccountName)
		dead.report(unready, crashes)
		dead.lead(dead.Driver.Name(), ourHolder, time.Hour)
		return func(t *testing.T, d *diagnosis) {
			expect(t, strings.Contains(d.driver(denied.Driver.Name()).Next, "check -n "+denied.Namespace), "check as the next command", d.driver(denied.Driver.Name()))
			expect(t, denied.checked(d).Driver == denied.Driver.Name() && denied.checked(d).code == 1, "check to find the driver, and to fail", denied.checked(d))
			expect(t, dead.checked(d).Driver == dead.Driver.Name() && dead.checked(d).says(check.Failed, "the driver is down"), "check to find the driver, and that it is down", dead.checked(d))
		}
	}},
	{name: "the sidecar has workers for claims, but none for deletions", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		const driver = "idle.csi.example.com"
		m.addClass(fixture.Class("idle"), driver, nil)
		pod := m.addWorkload("idle", ourImage, func(spec *corev1.PodSpec) {
			spec.Containers[0].Args = append(spec.Containers[0].Args, "--worker-threads=0", "--create-threads=5")
		})
		m.lead(driver, pod.Name+"_0123456789abcdef", 0)
		return func(t *testing.T, d *diagnosis) {
			expect(t, strings.Contains(d.driver(driver).Sidecar.Cause, "--worker-threads=0"), "the flag as the cause", d.driver(driver))
		}
	}},
	{name: "a log shipper is unready", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		const driver = "logged.csi.example.com"
		m.addClass(fixture.Class("logged"), driver, nil)
		pod := m.addWorkload("logged", ourImage, func(spec *corev1.PodSpec) {
			logs := corev1.VolumeMount{Name: "logs", MountPath: "/logs"}
			spec.Volumes = append(spec.Volumes, corev1.Volume{Name: logs.Name})
			spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, logs)
			spec.Containers = append(spec.Containers, corev1.Container{Name: "shipper", Image: "none", VolumeMounts: []corev1.VolumeMount{logs}})
		})
		m.reportContainers(pod, func(s *corev1.ContainerStatus) { s.Ready, s.State = s.Name != "shipper", runs.State })
		m.lead(driver, pod.Name+"_0123456789abcdef", 0)
		return func(t *testing.T, d *diagnosis) {
			checked := d.checks[m.Namespace+"/logged"]
			expect(t, d.driver(driver).Sidecar.State == "active" && !strings.Contains(fmt.Sprint(checked), "shipper"), "an active sidecar, and no word of the shipper", d.driver(driver), checked)
		}
	}},
	{name: "the claim of a released volume is bound to another", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		m.Claim(m.t, fixture.Claim("moved").Class(m.defaultClass()))
		claim, _ := m.Bound(m.t, "moved")
		pv := fixture.PV("left-behind").Handle("left-behind").ProvisionedBy(m.Driver.Name()).BoundTo(claim).Obj()
		cluster.Create(m.t, m.Client.CoreV1().PersistentVolumes().Create, pv)
		events := *m.World
		events.Namespace = metav1.NamespaceDefault
		says := events.Event(m.t, pv.Name, "VolumeDelete")
		return func(t *testing.T, d *diagnosis) {
			cause := d.driver(m.Driver.Name()).causeOf("pv/" + pv.Name)
			expect(t, d.object(pv.Name).StatusCause == says && cause.Cause == says, "the words of the sidecar in both commands", says, d.object(pv.Name), cause)
		}
	}},
	{name: "a policy engine warns, while a call is running or has failed", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		hold, release := memdriver.Block("CreateVolume")
		m.t.Cleanup(release)
		hold.Times = 1
		m.Driver.Add(hold)
		healthy := m.Claim(m.t, fixture.Claim("healthy").Class(m.slow))
		m.waitForCreate(volumeNameOf(healthy))
		refused := m.Claim(m.t, fixture.Claim("refused").Class(m.refused))
		m.Event(m.t, refused.Name, "ProvisioningFailed")
		for _, claim := range []*corev1.PersistentVolumeClaim{healthy, refused} {
			warning := failure(m.Namespace, claim.Name, claim.UID, "the label team is missing")
			warning.Reason, warning.Source.Component, warning.LastTimestamp.Time = "PolicyViolation", "policy", time.Now().Add(time.Hour)
			cluster.Create(m.t, m.Client.CoreV1().Events(m.Namespace).Create, warning)
		}
		return func(t *testing.T, d *diagnosis) {
			notes := strings.Join(d.object(healthy.Name).Notes, " ")
			expect(t, d.object(healthy.Name).Status == "inProgress" && strings.Contains(notes, "PolicyViolation"), "a claim in progress, with the warning as a note", d.object(healthy.Name))
			expect(t, !strings.Contains(notes, "forget"), "no advice to forget the operation", notes)
			expect(t, strings.Contains(d.object(refused.Name).StatusCause, "wrong parameters"), "the error of the driver as the cause", d.object(refused.Name))
			expect(t, !strings.Contains(d.table, "PolicyViolation"), "no warning of the policy in status", d.table)
		}
	}},
	{name: "the volume is created, and a policy rejects its PersistentVolume", needs: cluster.AdmissionPolicies, arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		class := m.Class(m.t, fixture.Class("rejected"))
		m.rejectVolumesOf(class)
		m.Claim(m.t, fixture.Claim("unsaved").Class(class))
		says := m.Event(m.t, "unsaved", "ProvisioningFailed")
		return func(t *testing.T, d *diagnosis) {
			operations := d.driver(m.Driver.Name()).Operations.Causes
			i := slices.IndexFunc(operations, func(c diagnosedCause) bool { return c.Oldest == m.Namespace+"/unsaved" })
			expect(t, strings.HasPrefix(says, "The volume is created") && i >= 0 && operations[i].Cause == says, "the words of the sidecar for the operation", says, operations)
		}
	}},
	{name: "provisioners that are not CSI, a driver that only mounts, and a misspelt one", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		volumes, gone := m.Client.CoreV1().PersistentVolumes(), fixture.Claim("gone").Namespace(m.Namespace).UID("gone").Obj()
		provisioners := []string{"rancher.io/local-path", "nfs-storage"}
		for _, provisioner := range provisioners {
			name := strings.TrimPrefix(provisioner, "rancher.io/")
			m.pendingClaim(fixture.Claim(name).Class(m.addClass(fixture.Class(name), provisioner, nil)))
		}
		for node := range 40 {
			provisioners = append(provisioners, fmt.Sprintf("local-volume-provisioner-node-%d", node))
		}
		for i, provisioner := range provisioners {
			pv := fixture.PV(fmt.Sprintf("plain-%d", i)).ProvisionedBy(provisioner).BoundTo(gone).Obj()
			pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/mnt"}}
			cluster.Create(m.t, volumes.Create, pv)
		}
		m.register("mounts.csi.example.com")
		cluster.Create(m.t, volumes.Create, fixture.PV("bucket").Class("none").Driver("mounts.csi.example.com").Obj())
		m.pendingClaim(fixture.Claim("misspelt").Class(m.addClass(fixture.Class("typo"), "blokc.csi.example.com", nil)))
		return func(t *testing.T, d *diagnosis) {
			for _, name := range append(provisioners, "mounts.csi.example.com") {
				expect(t, d.driver(name).Name == "", "no entry for "+name, d.driver(name))
			}
			expect(t, d.driver("blokc.csi.example.com").WaitingClaims.Stuck == 1, "a stuck claim under the misspelt name", d.driver("blokc.csi.example.com"))
		}
	}},
	{name: "the holder of the lease is no pod", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		holder := func(driver string) string { return "1796005571155-9201-" + strings.ReplaceAll(driver, ".", "-") }
		alone := m.another("alone.csi.example.com", originalImage, sidecar.AccountName)
		alone.lead(alone.Driver.Name(), holder(alone.Driver.Name()), 0)
		alone.pendingClaim(fixture.Claim("anonymous").Class(alone.defaultClass()))
		// Nothing tells which of two such sidecars in one namespace serves which driver.
		const second = "second.csi.example.com"
		pair := m.another("first.csi.example.com", originalImage, sidecar.AccountName)
		pair.addWorkload("second", originalImage, func(*corev1.PodSpec) {})
		m.addClass(fixture.Class("second"), second, nil)
		for _, driver := range []string{pair.Driver.Name(), second} {
			pair.lead(driver, holder(driver), 0)
		}
		return func(t *testing.T, d *diagnosis) {
			expect(t, !slices.ContainsFunc(d.status.Drivers, func(d diagnosedDriver) bool { return d.Name == "" }), "no entry without a driver", d.table)
			expect(t, len(d.driver(alone.Driver.Name()).Sidecar.Workloads) == 1, "the one workload", d.driver(alone.Driver.Name()))
			expect(t, !strings.Contains(fmt.Sprint(d.object("anonymous")), "pod 1796"), "no pod with the holder's name", d.object("anonymous"))
			expect(t, pair.checked(d).says(check.Unknown, "--driver=first.csi.example.com or --driver="+second), "both drivers to choose from", pair.checked(d))
			expect(t, strings.Contains(d.table, "--driver="+second), "--driver in status", d.table)
		}
	}},
	{name: "claims wait for a pod, a populator and the scheduler", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		late := m.Class(m.t, fixture.Class("late").WaitForFirstConsumer())
		m.Claim(m.t, fixture.Claim("unused").Class(late))
		m.pendingClaim(fixture.Claim("populated").Class(m.defaultClass()).From("example.com", "Image", "image"))
		m.Claim(m.t, fixture.Claim("unscheduled").Class(late))
		m.userPod("web-0", "", claimSource("unscheduled"))
		await.Eventually(m.t, "the scheduler has tried", func(ctx context.Context) (bool, error) {
			pod, err := m.Client.CoreV1().Pods(m.Namespace).Get(ctx, "web-0", metav1.GetOptions{})
			return err == nil && len(pod.Status.Conditions) > 0, err
		})
		return func(t *testing.T, d *diagnosis) {
			for _, name := range []string{"unused", "populated", "unscheduled"} {
				// In JSON such a claim has always been blocked.
				expect(t, strings.Contains(d.object(name).Summary, name+" is waiting: ") && d.object(name).Status == "blocked", "a claim that is waiting in the text, and blocked in JSON", d.object(name))
			}
		}
	}},
	{name: "external-provisioner serves a class with a delete delay", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		in := m.another("undelayed.csi.example.com", originalImage, sidecar.AccountName)
		in.lead(in.Driver.Name(), controllerPod, 0)
		m.addClass(fixture.Class("careful"), in.Driver.Name(), map[string]string{wellknown.AnnDeleteDelay: "72h"})
		return func(t *testing.T, d *diagnosis) {
			const warning = "the delete delay of StorageClass careful has no effect"
			expect(t, strings.Contains(fmt.Sprint(d.driver(in.Driver.Name()).Warnings), warning), "a warning of status about the delay", d.driver(in.Driver.Name()))
			expect(t, in.checked(d).says(check.Warning, warning) && strings.Contains(in.checked(d).CrashSafe.Reason, "external-provisioner"), "the same warning of check", in.checked(d))
		}
	}},
	{name: "external-provisioner still leads the driver in another namespace", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		const driver = "twice.csi.example.com"
		ours := m.another(driver, ourImage, sidecar.AccountName)
		old := &installed{&onCall{environment: &environment{t: m.t, World: sidecar.NewWorld(m.t, m.Cluster, memdriver.Config{})}}}
		old.addWorkload("controller", originalImage, func(*corev1.PodSpec) {})
		old.lead(driver, "1796005571155-9201-twice-csi-example-com", 0)
		ours.lead(driver, ourHolder, 0)
		return func(t *testing.T, d *diagnosis) {
			status := d.driver(driver).Sidecar
			expect(t, status.Reason == "TwoLeaders" && status.CrashSafe == "no", "a fault, although our lease is the newer one", status)
			for _, in := range []*installed{ours, old} {
				expect(t, strings.Contains(status.Cause, "Deployment "+in.Namespace+"/controller"), "both workloads in the cause", status)
				expect(t, in.checked(d).says(check.Failed, status.Cause), "the same fault in check", in.checked(d))
			}
		}
	}},
	{name: "an old claim gets its first pod", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		claim := m.Claim(m.t, fixture.Claim("old").Class(m.Class(m.t, fixture.Class("later").WaitForFirstConsumer())))
		await.Eventually(m.t, "the claim is clearly older than its pod", func(context.Context) (bool, error) {
			return time.Since(claim.CreationTimestamp.Time) > 3*time.Second, nil
		})
		pod := cluster.Create(m.t, m.Client.CoreV1().Pods(m.Namespace).Create, &corev1.Pod{Name: "first", Spec: corev1.PodSpec{
			SchedulerName: "batch", Containers: []corev1.Container{{Name: "a", Image: "none"}},
			Volumes: []corev1.Volume{{Name: "data", VolumeSource: claimSource(claim.Name)}},
		}})
		return func(t *testing.T, d *diagnosis) {
			cause, podAge := d.driver(m.Driver.Name()).causeOf(m.Namespace+"/old"), d.status.Time.Sub(pod.CreationTimestamp.Time)
			expect(t, cause.Reason == "PodNotScheduled" && cause.OldestSeconds == int(podAge/time.Second), "a wait as old as the pod", cause, podAge)
		}
	}},
	{name: "a template and a delay do not suit the driver and the class", arrange: func(m *mixedCluster) func(*testing.T, *diagnosis) {
		const driver = "csi.san.synology.com"
		m.addClass(fixture.Class("by-claim").Parameter("subDir", "${pvc.metadata.name}"), driver, nil)
		m.addClass(fixture.Class("by-volume").Parameter("subDir", "${pv.metadata.name}"), driver, nil)
		pod := m.addWorkload("unsuited", ourImage, func(spec *corev1.PodSpec) {
			spec.Containers[0].Args = append(spec.Containers[0].Args, "--volume-name-template=${pvc.name}", "--delete-delay=1h")
		})
		m.lead(driver, pod.Name+"_0123456789abcdef", 0)
		return func(t *testing.T, d *diagnosis) {
			checked := d.checks[m.Namespace+"/unsuited"]
			expect(t, checked.says(check.Warning, "only the first 24 characters"), "a warning about the template", checked)
			expect(t, checked.says(check.Warning, "by-claim has a delete delay") && !checked.says(check.Warning, "by-volume"), "a warning only for the class with a directory for each claim", checked)
		}
	}},
}
