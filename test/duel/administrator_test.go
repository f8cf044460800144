package duel

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func (s *stage) running() *sidecar.Sidecar { return s.sidecars[len(s.sidecars)-1] }

// startSidecar starts the next process of the pod. With an event for each attempt, its quick retries would use up what
// client-go's spam filter allows a claim.
func (s *stage) startSidecar() {
	o := s.Options("--timeout=1m", "--retry-interval-start=250ms", "--extra-create-metadata", "--quiet-events", "-v=2",
		fmt.Sprint("--immediate-topology=", s.backend.reach != everywhere))
	for _, call := range []string{"create", "clone", "restore", "delete"} {
		o.Args = append(o.Args, fmt.Sprintf("--%s-timeout=%s", call, spacing))
	}
	o.Env = []string{fmt.Sprint("POD_NAME=", s.Namespace, "-", s.pods)}
	if !s.delayByClass {
		o.Args = append(o.Args, "--delete-delay="+s.delay.String())
	}
	if s.nameTemplate {
		o.Args = append(o.Args, "--volume-name-template=${pvc.namespace}-${pvc.name}")
	}
	if s.leaderElection { // No lease expires in a story, however slow the machine is.
		o.Args = append(o.Args, "--leader-election", "--leader-election-lease-duration=5m",
			"--leader-election-renew-deadline=4m", "--leader-election-retry-period=2s")
	}
	if s.nodeDeployment {
		o.Args = append(o.Args, "--node-deployment", "--node-deployment-base-delay=100ms")
		o.Env = append(o.Env, "NODE_NAME="+s.nodes[0].name)
	}
	s.sidecars = append(s.sidecars, sidecar.Start(s.t, o))
	s.running().MustBeReady(s.t)
}

// rollOut stops the sidecar gracefully. With leader election a new pod stands by first, else the container restarts.
func (s *stage) rollOut() {
	old := s.running()
	if s.leaderElection {
		s.pods++
		s.startSidecar()
	}
	old.Terminate()
	if code := old.Exits(s.t, await.Patience); code != 0 {
		s.t.Fatalf("exit code %d after SIGTERM", code)
	}
	if !s.leaderElection {
		s.startSidecar()
	}
}

func (s *stage) createClass() {
	s.class = "c-" + s.Namespace
	b := fixture.Class(s.class).Provisioner(s.Driver.Name()).Parameters(s.backend.parameters).Parameter(tierKey, s.tier)
	if s.backend.needsSecret() {
		b.Parameter(wellknown.ParamProvisionerSecretName, secretName)
		b.Parameter(wellknown.ParamProvisionerSecretNamespace, s.Namespace)
	}
	if s.late {
		b.WaitForFirstConsumer()
	}
	if s.retain {
		b.Policy(corev1.PersistentVolumeReclaimRetain)
	}
	if key := s.backend.habits.DirectoryParameter; s.unique {
		b.Parameter(key, s.backend.parameters[key]+"-${pv.metadata.name}").Parameter("ensureUniqueDirectory", "true")
	}
	if s.renamed {
		b.Parameter("server", s.backend.parameters["server"]+".example.com")
	}
	class := b.Obj()
	if s.delayByClass && s.delay > 0 {
		class.Annotations = map[string]string{wellknown.AnnDeleteDelay: s.delay.String()}
	}
	cluster.Create(s.t, s.Client.StorageV1().StorageClasses().Create, class)
	s.hasClass = true
}

func (s *stage) removeClass() {
	if s.hasClass {
		s.check(s.Client.StorageV1().StorageClasses().Delete(context.WithoutCancel(s.t.Context()), s.class, metav1.DeleteOptions{}))
		s.hasClass = false
	}
}

func (s *stage) replaceClass(tier string) {
	s.removeClass()
	s.tier = tier
	s.createClass()
}

// provideSecret creates the Secret of the class, if it needs one and lacks it.
func (s *stage) provideSecret() {
	if s.backend.needsSecret() && !s.hasSecret {
		cluster.Create(s.t, s.Client.CoreV1().Secrets(s.Namespace).Create, fixture.Secret(s.Namespace, secretName, map[string]string{secretKey: "x"}))
		s.hasSecret = true
	}
}

func (s *stage) removeSecret() {
	if s.hasSecret {
		s.check(s.Client.CoreV1().Secrets(s.Namespace).Delete(s.t.Context(), secretName, metav1.DeleteOptions{}))
		s.hasSecret = false
	}
}

// changeTier gives the class a valid tier that it has not had before.
func (s *stage) changeTier() {
	s.replaceClass("after-" + strings.Replace(s.tier, mistyped, "a-typo", 1))
}

// makeDirectoriesUnique follows the manual's advice for a volume that waits behind its namesake.
func (s *stage) makeDirectoriesUnique() {
	s.repairAndServe()
	s.unique = true
	s.replaceClass(s.tier)
}

// renameServer gives the first claim a volume under the server's other name. The second claim is bound by then and
// keeps the directory from being deleted, because a create does not wait for a deletion under another name.
func (s *stage) renameServer() {
	s.repairAndServe()
	s.renamed = !s.renamed
	s.replaceClass(s.tier)
	s.renewClaim(firstClaim)
}

// endDelays tells the sidecar to delete the volumes that wait.
func (s *stage) endDelays() {
	s.note("the administrator ends the delete delay")
	s.delaysEnded = time.Now()
	classes := s.Client.StorageV1().StorageClasses()
	s.check(cluster.Modify(s.t.Context(), s.class, classes.Get, classes.Update, func(class *storagev1.StorageClass) {
		metav1.SetMetaDataAnnotation(&class.ObjectMeta, wellknown.AnnDeleteDelay, "0")
	}))
}
