package e2e

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// workloadCase is a shipped workload with all shipped rights, and what is changed about them.
type workloadCase struct {
	cluster  *cluster.Cluster // the shared one if nil
	manifest string           // deployment.yaml if empty
	driver   memdriver.Config
	args     []string
	env      []corev1.EnvVar
	// denied are rights as "verb resource" or "resource"; local are granted in the namespace only.
	denied []string
	local  []deploy.Right
	// unserved matches the paths that the API server does not have.
	unserved string
	prepare  func(*environment)
	// class is the first class of the driver; a plain one if nil.
	class *fixture.ClassBuilder
	// pod changes the pod spec, and process the options with which the sidecar is started.
	pod     func(*corev1.PodSpec)
	process func(*environment, *sidecar.Options)
	// flags are added to the command.
	flags string
	// capabilities are given to check, with the name of the driver.
	capabilities string

	works, crashSafe check.Verdict
	says             string
	// fails shows what does not work in the sidecar.
	fails func(*environment)
}

func sidecarLogs(text string) func(*environment) { return func(s *environment) { s.waitForLog(text) } }

func workloadCases() map[string]workloadCase {
	const yes, partly, no = check.Yes, check.Partly, check.No
	nowhere := []string{"--leader-election-namespace=$(LEASES)"}
	leases := []corev1.EnvVar{{Name: "LEASES", Value: "nowhere"}}
	return map[string]workloadCase{
		"no optional verbs, Secrets by namespace, no SelfSubjectReview": {
			denied: []string{
				"watch leases", "list leases", "delete leases", "events", "get nodes", "get csinodes", "volumesnapshots",
				"get persistentvolumes", "patch persistentvolumes", "update persistentvolumeclaims", "secrets",
			},
			local: []deploy.Right{{Verb: "get", Resource: "secrets"}}, unserved: "selfsubjectreviews",
			prepare: func(s *environment) { s.className = s.createSecretClass() },
			works:   yes, crashSafe: yes, says: "to watch leases",
		},
		"a DaemonSet": {
			manifest: "daemonset.yaml", args: []string{"--enable-capacity", "--capacity-ownerref-level=0", "--node-deployment-base-delay=1ms"},
			driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}}, denied: []string{"nodes", "replicasets"},
			works: yes, crashSafe: yes, says: "of DaemonSet",
		},
		"a DaemonSet with a cache of Secrets and a filter for PVs": {
			manifest: "daemonset.yaml", driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}},
			args:  []string{"--secret-cache-ttl=1m", "--secret-cache-max-entries=8", "--node-deployment-pv-label-filter", "--node-deployment-base-delay=1ms"},
			works: yes, crashSafe: yes, says: "of DaemonSet",
		},
		"a cache of Secrets without room": {
			args:  []string{"--secret-cache-ttl=1m", "--secret-cache-max-entries=0"},
			works: no, crashSafe: yes, says: "--secret-cache-max-entries must be at least 1", fails: exitsWithError,
		},
		"least privilege for a driver without topology and attachments": {
			denied: []string{"nodes", "csinodes", "volumeattachments"}, prepare: registerPlainDriver,
			works: yes, crashSafe: yes, says: "its registration does not suggest",
		},
		"no right on attachments, and the driver may need it": {
			denied: []string{"volumeattachments"}, driver: memdriver.Config{Capabilities: memdriver.AllCapabilities()},
			works: check.Undecided, crashSafe: yes, says: "if the driver has PUBLISH_UNPUBLISH_VOLUME",
			fails: func(s *environment) {
				s.waitForLog("volumeattachments.storage.k8s.io is forbidden")
				staysUnready(s)
			},
		},
		"no right on attachments, and the driver does not need it": {
			denied: []string{"volumeattachments"}, capabilities: "CREATE_DELETE_VOLUME",
			works: yes, crashSafe: yes, says: "deleted while it is still attached",
		},
		"no right on Leases, no election": {
			manifest: "statefulset.yaml", denied: []string{"leases"}, works: yes, crashSafe: no, says: "to get/create/update leases",
		},
		"no right on Leases": {
			denied: []string{"leases"}, works: no, crashSafe: no, says: "no replica leads", fails: doesNotLead,
		},
		"no namespace for Leases, no election": {
			manifest: "statefulset.yaml", args: nowhere, env: leases, prepare: grantLeasesEverywhere,
			works: yes, crashSafe: no, says: "namespace nowhere does not exist",
		},
		"no namespace for Leases": {
			args: nowhere, env: leases, prepare: grantLeasesEverywhere,
			works: no, crashSafe: no, says: "namespace nowhere does not exist", fails: sidecarLogs("create the namespace"),
		},
		"a quota on Leases": {
			manifest: "statefulset.yaml", prepare: forbidLeasesByQuota, works: yes, crashSafe: no, says: "exceeded quota",
		},
		"operation Leases are switched off": {
			args: []string{"--operation-leases=false"}, works: yes, crashSafe: no, says: "--operation-leases=false",
		},
		"an upper-case driver, no election": {
			manifest: "statefulset.yaml", driver: memdriver.Config{Name: "Alone.check.example.com"},
			works: yes, crashSafe: yes, says: "of StatefulSet",
		},
		"an upper-case driver": {
			driver: memdriver.Config{Name: "Elected.check.example.com"},
			works:  no, crashSafe: yes, says: "not a valid Lease name", fails: sidecarLogs("a driver name in lower case"),
		},
		"a gate whose API is absent": {
			args: []string{"--feature-gates=CrossNamespaceVolumeDataSource=true"}, unserved: "gateway.networking.k8s.io",
			works: partly, crashSafe: yes, says: "does not serve ReferenceGrant",
			fails: missingRights["without referencegrants sources in other namespaces do not work"].check,
		},
		"the gate of VolumeAttributesClasses, whose API is absent": {
			args: []string{"--feature-gates=VolumeAttributesClass=true"}, unserved: "/storage.k8s.io/v1($|/volumeattributesclasses)",
			works: partly, crashSafe: yes, says: "does not serve VolumeAttributesClass",
			fails: func(s *environment) {
				s.Cluster.Require(s.t, cluster.AttributesClasses) // or claims cannot name one
				s.mustFail("data", fixture.Claim("data").Class(s.defaultClass()).AttributesClass("fast"), "does not serve")
			},
		},
		"no right to get claims": {
			denied: []string{"get persistentvolumeclaims"},
			works:  yes, crashSafe: yes, says: "to get persistentvolumeclaims",
		},
		"no right on Secrets": {
			denied: []string{"secrets"}, prepare: func(s *environment) { s.createSecretClass() },
			works: partly, crashSafe: yes, says: "to get secrets",
			fails: func(s *environment) {
				s.mustFail("data", fixture.Claim("data").Class("c-"+s.Namespace), "cannot get")
			},
		},
		"no right on the owner of capacity": {
			manifest: "deployment-capacity.yaml", denied: []string{"pods"},
			works: no, crashSafe: yes, says: "to get pods", fails: exitsWithError,
		},
		"a variable is missing": {
			args: []string{"--enable-capacity"}, works: no, crashSafe: yes, says: "variable NAMESPACE", fails: exitsWithError,
		},
		"a variable is missing for a flag that is tried out": {
			flags: " --enable-capacity", process: func(_ *environment, o *sidecar.Options) { o.Args = append(o.Args, "--enable-capacity") },
			works: no, crashSafe: yes, says: "variable NAMESPACE", fails: exitsWithError,
		},
		"a flag of an old release": {
			args: []string{"--enable-leader-election"}, works: no, crashSafe: check.Undecided, says: "use --leader-election",
			fails: sidecarLogs("unknown flag"),
		},
	}
}

// The command in the manual predicts what the sidecar of a workload then does.
func TestCheckPredictsTheSidecar(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it installs and starts a sidecar for each of its many cases")
	cases := workloadCases()
	maps.Copy(cases, obstacleCases())
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ws, command, template := tc.install(t)
			o := s.containerOptions(s.createReadyPodOf(s.Namespace, template), 0)
			if tc.process != nil {
				tc.process(s, &o)
			}
			if tc.unserved != "" {
				ws.Kubeconfig = withoutAPI(t, ws.Kubeconfig, tc.unserved)
				o.Kubeconfig = withoutAPI(t, o.Kubeconfig, tc.unserved)
			}
			wantOutput(t, ws.Check(command+tc.flags+" -o wide", tc.works, tc.crashSafe), tc.says)
			leases, err := s.Client.CoordinationV1().Leases(s.Namespace).List(t.Context(), metav1.ListOptions{})
			if err != nil || len(leases.Items) > 0 {
				t.Errorf("check has created Leases: %v, %v", leases, err)
			}

			serves := tc.works == check.Yes || tc.works == check.Partly
			if !serves {
				s.Claim(t, fixture.Claim("waiting").Class(s.defaultClass()))
			}
			s.sidecar = sidecar.Start(t, o)
			if serves {
				s.mustServe(tc.crashSafe == check.Yes)
			}
			if tc.works != check.Yes {
				tc.fails(s)
			}
			if calls := s.Driver.Calls("CreateVolume"); !serves && len(calls) > 0 {
				t.Errorf("the sidecar works: %v", calls)
			}
		})
	}
}

// The flags that follow /csi-provisioner are the sidecar's, and those before it are the wrapper's.
func TestCheckReadsPastAWrapper(t *testing.T) {
	t.Parallel()
	s, ws, command, template := workloadCase{args: []string{"--operation-leases=false"}, pod: func(spec *corev1.PodSpec) {
		c := &spec.Containers[0]
		c.Command = []string{c.VolumeMounts[0].MountPath + "/wait-for-leader"}
		c.Args = append([]string{"--unknown-to-the-sidecar", "/csi-provisioner"}, c.Args...)
	}}.install(t)
	s.createReadyPodOf(s.Namespace, template)
	wantOutput(t, ws.Check(command, check.Yes, check.No), "--operation-leases=false")
}

// What check cannot see is unknown, until a flag tells it.
func TestCheckSaysWhatItCannotSee(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	const yes, unknown = check.Yes, check.Undecided
	key := &corev1.SecretKeySelector{Name: "hidden", Key: "key"}
	s, ws, command, template := workloadCase{
		manifest: "deployment-capacity.yaml", args: []string{"--timeout=$(TIMEOUT)"},
		env:   []corev1.EnvVar{{Name: "TIMEOUT", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: key}}},
		local: []deploy.Right{{Verb: "get", Group: "apps", Resource: "deployments"}, {Verb: "list", Resource: "pods"}},
	}.install(t)
	s.createReadyPodOf(s.Namespace, template)
	ws.Check(command, unknown, unknown)
	command += " --timeout=1m"
	ws.Check(command, yes, yes)
	ws.Check(command+" --capacity-ownerref-level=3", check.No, yes)

	// Without a workload, the namespace is that of the service account.
	ws.Values["NAME"] = "limited"
	ws.Values["CAPABILITIES"] = "CREATE_DELETE_VOLUME"
	ws.Values["ARGUMENTS"] = "--leader-election --enable-capacity"
	ws.Check(ws.Command("reference/check.md", "kubectl csi-provisioner check --driver"), yes, yes)

	// The account can check itself, but not impersonate another.
	ws.Kubeconfig = must[string](t)(s.Cluster.ServiceAccountKubeconfig(t.Context(), s.Namespace, "limited"))
	ws.Check(command, yes, yes)
	deployments := s.Client.AppsV1().Deployments(s.Namespace)
	if err := cluster.Modify(t.Context(), "csi-provisioner", deployments.Get, deployments.Update, func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.ServiceAccountName = sidecar.AccountName
	}); err != nil {
		t.Fatal(err)
	}
	wantOutput(t, ws.Check(command, unknown, unknown), "permission to impersonate")
	_, refused := ws.Try(strings.Replace(command, "deploy/", "sts/", 1))
	wantOutput(t, refused, "permission to get statefulsets")
}

// In the container, check asks the driver and takes the arguments of the running sidecar.
func TestCheckInThePod(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment("--operation-leases=false")
	c.mustServe(false)
	output := c.run(docCommand{"reference/check.md", "kubectl exec deploy/.* check"}, "", "-o", "wide")
	for _, want := range []string{
		c.Driver.Name() + " has", "another replica takes over",
		"Is it set up to work? Yes", "Will it be crash-safe? No: --operation-leases=false",
	} {
		if !strings.Contains(output, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
}

// install creates the account and the workload, and returns the command of the manual that checks it.
func (tc workloadCase) install(t *testing.T) (s *environment, ws *manual.Workstation, command string, template *corev1.PodTemplateSpec) {
	t.Helper()
	s = &environment{World: sidecar.NewWorld(t, cmp.Or(tc.cluster, cluster.Shared(t)), tc.driver, "base"), t: t}
	granted, _ := shippedRights(t, "rbac-*.yaml").without(func(r deploy.Right) bool {
		return slices.Contains(tc.denied, r.Resource) || slices.Contains(tc.denied, r.Verb+" "+r.Resource)
	})
	granted.own = append(granted.own, tc.local...)
	createLimitedAccount(t, s.World, granted)
	s.className = s.Class(t, cmp.Or(tc.class, fixture.Class("plain")))
	if tc.prepare != nil {
		tc.prepare(s)
	}

	adapt := func(meta *metav1.ObjectMeta, shipped *corev1.PodTemplateSpec) {
		meta.Namespace, template = s.Namespace, shipped
		template.Spec.ServiceAccountName = "limited"
		provisioner, driver := &template.Spec.Containers[0], &template.Spec.InitContainers[0]
		// Without topology for the plain class, the answer does not depend on the driver's capabilities.
		provisioner.Args = slices.Concat(provisioner.Args, []string{"--immediate-topology=false"}, tc.args)
		provisioner.Env = append(provisioner.Env, tc.env...)
		driver.Args = append(driver.Args, "--drivername="+s.Driver.Name())
		if tc.pod != nil {
			tc.pod(&template.Spec)
		}
	}
	apps, kind := s.Client.AppsV1(), "deploy/"
	objects := deploy.Objects(t, cmp.Or(tc.manifest, "deployment.yaml"))
	object := objects[len(objects)-1]
	switch object.GetKind() {
	case "StatefulSet":
		set := deploy.Decode[appsv1.StatefulSet](t, object)
		adapt(&set.ObjectMeta, &set.Spec.Template)
		cluster.Create(t, apps.StatefulSets(s.Namespace).Create, set)
		kind = "sts/"
	case "DaemonSet":
		set := deploy.Decode[appsv1.DaemonSet](t, object)
		adapt(&set.ObjectMeta, &set.Spec.Template)
		cluster.Create(t, apps.DaemonSets(s.Namespace).Create, set)
		kind = "ds/"
	default:
		deployment := deploy.Decode[appsv1.Deployment](t, object)
		adapt(&deployment.ObjectMeta, &deployment.Spec.Template)
		cluster.Create(t, apps.Deployments(s.Namespace).Create, deployment)
	}
	ws = manual.NewWorkstation(t, s.World)
	ws.Values["NAME"] = object.GetName()
	command = ws.Command("migrate.md", "kubectl csi-provisioner check deploy/")
	if tc.capabilities != "" {
		command += " --driver=" + s.Driver.Name() + " --capabilities=" + tc.capabilities
	}
	return s, ws, strings.Replace(command, "deploy/", kind, 1), template
}

func registerPlainDriver(s *environment) {
	s.createNode(s.Namespace, map[string]string{})
	cluster.Create(s.t, s.Client.StorageV1().CSIDrivers().Create, &storagev1.CSIDriver{
		Name: s.Driver.Name(), Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)},
	})
}

// grantLeasesEverywhere grants the rights on Leases in a ClusterRole, as many charts do.
func grantLeasesEverywhere(s *environment) {
	roles := s.Client.RbacV1().ClusterRoles()
	// The other rights hold in the namespace already, so this one shows when the change is effective.
	added := append(shippedRights(s.t, "../swap/rbac.yaml").own, deploy.Right{Verb: "patch", Group: coordinationv1.GroupName, Resource: "leases"})
	if err := cluster.Modify(s.t.Context(), "limited-"+s.Namespace, roles.Get, roles.Update, func(role *rbacv1.ClusterRole) {
		role.Rules = append(role.Rules, rules(added)...)
	}); err != nil {
		s.t.Fatal(err)
	}
	waitForRights(s.t, s.World, "limited", rights{cluster: added})
}

func forbidLeasesByQuota(s *environment) {
	none := corev1.ResourceList{"count/leases.coordination.k8s.io": resource.MustParse("0")}
	quotas := s.Client.CoreV1().ResourceQuotas(s.Namespace)
	meta := metav1.ObjectMeta{Name: "none"}
	quota := cluster.Create(s.t, quotas.Create, &corev1.ResourceQuota{ObjectMeta: meta, Spec: corev1.ResourceQuotaSpec{Hard: none}})
	quota.Status = corev1.ResourceQuotaStatus{Hard: none, Used: none} // its controller does not run
	must[*corev1.ResourceQuota](s.t)(quotas.UpdateStatus(s.t.Context(), quota, metav1.UpdateOptions{}))
	await.Eventually(s.t, "the quota is effective", func(ctx context.Context) (bool, error) {
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		_, err := s.Client.CoordinationV1().Leases(s.Namespace).Create(ctx, &coordinationv1.Lease{ObjectMeta: meta}, dryRun)
		return apierrors.IsForbidden(err), nil
	})
}

// withoutAPI returns a kubeconfig for a proxy that answers 404 to all paths that match unserved.
func withoutAPI(t *testing.T, kubeconfig, unserved string) string {
	t.Helper()
	missing := regexp.MustCompile(unserved)
	return interceptAPI(t, kubeconfig, func(w http.ResponseWriter, r *http.Request) bool {
		if !missing.MatchString(r.URL.Path) {
			return false
		}
		http.NotFound(w, r)
		return true
	})
}
