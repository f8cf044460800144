package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These tests take a volume that is never bound down each path of the cleanup.

// existingStorage is a driver, and a class with which it returns a directory that already has files.
type existingStorage struct {
	habits     memdriver.Habits
	parameters map[string]string
}

var (
	olderPath   = existingStorage{pathIsHandle, existingPath}
	olderSubDir = existingStorage{
		memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true},
		subDirClass("${pvc.metadata.name}").Obj().Parameters,
	}
	olderAccessPoint = existingStorage{
		memdriver.Habits{DirectoryParameter: "root", HandleHidesDirectory: true},
		map[string]string{"root": "${.PVC.name}", "ensureUniqueDirectory": "false", "reuseAccessPoint": "true"},
	}
)

// withOlderFiles starts a sidecar, and returns a class whose claim "data" gets the returned files.
func withOlderFiles(t *testing.T, storage existingStorage) (s *environment, class string, older userData) {
	t.Helper()
	s = withFiles(t, storage.habits)
	s.startInPod()
	older = s.leaveFilesOf("data", storage.parameters)
	s.Driver.ForgetCalls()
	return s, s.Class(t, fixture.Class("c").Parameters(storage.parameters)), older
}

func (s *environment) returnTooSmallVolume(class string) {
	s.Driver.Add(memdriver.Size(1000, 0))
	s.Claim(s.t, fixture.Claim("data").Class(class))
	s.waitForFailure("data", "less than requested")
	s.removeClaims("data")
}

func (s *environment) rejectPVAndDeleteClaim(class string) {
	s.rejectVolumesOf(class)
	s.Claim(s.t, fixture.Claim("data").Class(class))
	s.waitForFailure("data", "cannot be saved")
	s.removeClaims("data")
}

// saveRivalPV acts as another process that serves the claim during the call. Its PersistentVolume is
// too small to be bound, so the sidecar finds a claim that is still Pending.
func (s *environment) saveRivalPV(class string) {
	rule, release := memdriver.Block("CreateVolume")
	s.Driver.Add(rule)
	defer release()
	claim := s.Claim(s.t, fixture.Claim("data").Class(class))
	if _, err := s.Driver.WaitStarted(s.t.Context(), "CreateVolume", 1); err != nil {
		s.t.Fatal(err)
	}

	rival := fixture.PV("pvc-" + string(claim.UID)).Driver(s.Driver.Name()).Handle("rival").Size("1").BoundTo(claim)
	cluster.Create(s.t, s.Client.CoreV1().PersistentVolumes().Create, rival.Policy(corev1.PersistentVolumeReclaimRetain).Obj())
}

func (s *environment) deleteClaimDuringOutage(class string) {
	repair := s.requestDuringOutage(class)
	s.removeClaims("data")
	s.awaitClaimsSeen()
	repair()
}

func TestCleanupErasesOnlyNewVolumes(t *testing.T) {
	t.Parallel()
	onlyPath := map[string]existingStorage{"path": olderPath}
	for name, tc := range map[string]struct {
		leaveVolume func(s *environment, class string)
		kept        map[string]existingStorage
	}{
		"unusable":  {(*environment).returnTooSmallVolume, onlyPath},
		"extra":     {(*environment).saveRivalPV, onlyPath},
		"unclaimed": {(*environment).deleteClaimDuringOutage, onlyPath},
		"rejected": {
			(*environment).rejectPVAndDeleteClaim,
			map[string]existingStorage{"path": olderPath, "subDir": olderSubDir, "access point": olderAccessPoint},
		},
	} {
		t.Run(name+", new volume", func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod()
			tc.leaveVolume(s, s.Class(t, fixture.Class("c")))

			await.Eventually(t, "the directory is deleted", func(context.Context) (bool, error) {
				deletes := s.Driver.Calls("DeleteVolume")
				if len(deletes) == 0 {
					return false, nil
				}
				_, err := s.Driver.Files(deletes[0].Key)
				return errors.Is(err, fs.ErrNotExist) && len(s.Driver.Volumes()) == 0, nil
			})
		})
		for kind, storage := range tc.kept {
			t.Run(name+", older "+kind, func(t *testing.T) {
				t.Parallel()
				s, class, older := withOlderFiles(t, storage)
				tc.leaveVolume(s, class)

				await.Eventually(t, "the operation has ended with a report", func(context.Context) (bool, error) {
					ended := len(reportsOf(s.sidecar, `reason="shared"`)) > 0 && s.countRecords() == 0
					s.wantIntact(older)
					return ended, nil
				})
			})
		}
	}
}

func TestWaysOutOfAnOlderVolumeThatDoesNotFit(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T) (s *environment, class string, older userData, forgetSize func()) {
		s, class, older = withOlderFiles(t, olderPath)
		forgetSize = s.Driver.Add(memdriver.Size(1<<20, 0))
		s.Claim(t, fixture.Claim("data").Class(class).Size("2Mi"))
		s.waitForFailure("data", "/existing", "recreate the PVC", "remove the volume")
		return s, class, older, forgetSize
	}

	t.Run("recreate the PVC", func(t *testing.T) {
		t.Parallel()
		s, class, older, _ := begin(t)
		s.removeClaims("data")
		s.Claim(t, fixture.Claim("data").Class(class).Size("1Mi"))
		s.Bound(t, "data")
		s.wantIntact(older)
	})
	t.Run("remove the volume", func(t *testing.T) {
		t.Parallel()
		s, _, _, forgetSize := begin(t)
		s.Driver.Forget()
		forgetSize()
		s.Bound(t, "data")
	})
}

func TestCloneIntoAReusedDirectoryNeedsItsContentSource(t *testing.T) {
	t.Parallel()
	s, class, older := withOlderFiles(t, olderSubDir)
	s.createAndFill("source", class)
	s.Claim(t, fixture.Claim("clone").Class(class).FromClaim("source"))
	s.Bound(t, "clone")

	s.Driver.Add(memdriver.NoSource(0))
	s.Claim(t, fixture.Claim("data").Class(class).FromClaim("source"))
	s.waitForFailure("data", "content source missing")
	s.wantIntact(older)
}

// rejectVolumesOf makes the API server reject new PersistentVolumes of the class.
func (s *environment) rejectVolumesOf(class string) {
	registration, meta := s.Client.AdmissionregistrationV1(), metav1.ObjectMeta{Name: class}
	rule := admissionv1.RuleWithOperations{
		Operations: []admissionv1.OperationType{admissionv1.Create},
		APIGroups:  []string{""}, APIVersions: []string{"v1"}, Resources: []string{"persistentvolumes"},
	}
	cluster.Create(s.t, registration.ValidatingAdmissionPolicies().Create, &admissionv1.ValidatingAdmissionPolicy{
		ObjectMeta: meta,
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: rule}}},
			Validations:      []admissionv1.Validation{{Expression: fmt.Sprintf("!has(object.spec.storageClassName) || object.spec.storageClassName != %q", class), Message: "no"}},
		},
	})
	cluster.Create(s.t, registration.ValidatingAdmissionPolicyBindings().Create, &admissionv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: meta,
		Spec:       admissionv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: class, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny}},
	})
	await.Eventually(s.t, "the policy is effective", func(ctx context.Context) (bool, error) {
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		_, err := s.Client.CoreV1().PersistentVolumes().Create(ctx, fixture.PV("probe").Driver(s.Driver.Name()).Class(class).Obj(), dryRun)
		return err != nil && strings.Contains(err.Error(), "ValidatingAdmissionPolicy"), nil
	})
}
