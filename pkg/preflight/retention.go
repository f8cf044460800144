package preflight

import (
	"cmp"
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// maxClaimMistakes limits the rows about claims, because one template can put its mistake on thousands.
const maxClaimMistakes = 5

// claimMistakes are the mistaken settings on the claims of a driver.
type claimMistakes struct {
	first []string
	more  int
	err   error
}

func readClaimMistakes(ctx context.Context, client kubernetes.Interface, classes []storagev1.StorageClass) (found claimMistakes) {
	if len(classes) == 0 {
		return found
	}
	byName := locate.Classes{}
	for _, class := range classes {
		byName[class.Name] = &class
	}
	for claim, err := range cluster.Items[corev1.PersistentVolumeClaim](ctx, client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List) {
		if err != nil {
			found.err = err
			break
		}
		if class := byName[volume.ClassName(claim)]; class != nil {
			found.add(claim, class)
		}
	}
	return found
}

func (m *claimMistakes) add(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) {
	for _, mistake := range retention.ClaimMistakes(claim, class) {
		if len(m.first) < maxClaimMistakes {
			m.first = append(m.first, fmt.Sprintf("PVC %s/%s: %s", claim.Namespace, claim.Name, mistake))
		} else {
			m.more++
		}
	}
}

// noteFates says for each class what deleting a new PVC does, and returns the same as rows of a table.
func (r *Report) noteFates(s Settings, f Facts, flag *time.Duration) (rows [][]string) {
	const kind = "Deletion"
	caveat, affected, original := OK, "", s.leader(f).RunsOriginal(s.deployed)
	for _, class := range classesOf(s.Driver, f.Classes) {
		fate := retention.OfClass(&class, flag)
		if original {
			fate = fate.UnderOriginal()
		}
		r.Add(OK, kind, "StorageClass %s: when a new PVC is deleted, its volume is %s", class.Name, fate.Text)
		rows = append(rows, []string{class.Name, fate.Text})
		if fate.NeedsOurs() {
			caveat, affected = Unknown, cmp.Or(affected, "for StorageClass ")+class.Name+", "
		}
	}
	switch {
	case len(rows) == 0, original:
	case !s.isSeenToServe(f, r.Works):
		r.Add(caveat, kind, "%s%s", affected, retention.NoPromise)
	case s.delayGiven:
		r.Add(caveat, kind, "%sthis might not be enforced: --delete-delay comes from this command, not from the running sidecar", affected)
	}
	return rows
}

// noteRetention adds the results of noteFates, which it returns, and the mistaken settings. It changes no verdict.
func (r *Report) noteRetention(s Settings, f Facts) (fates [][]string) {
	const settings = "Settings"
	classes, flag := classesOf(s.Driver, f.Classes), s.knownDelay(f)
	fates = r.noteFates(s, f, flag)
	for _, class := range classes {
		for _, mistake := range retention.ClassMistakes(&class, flag) {
			r.Add(Warning, settings, "StorageClass %s: %s", class.Name, mistake)
		}
	}
	for _, mistake := range f.claims.first {
		r.Add(Warning, settings, "%s", mistake)
	}
	if f.claims.more > 0 {
		r.Add(Warning, settings, "more incorrect settings on PVCs, not shown: %d", f.claims.more)
	}
	if f.claims.err != nil {
		r.Add(Unknown, settings, "the settings on PVCs were not checked: %v", f.claims.err)
	}
	return fates
}

// knownDelay returns the --delete-delay that the user is trying out, or else the one in force. It is nil if that is unknown.
func (s Settings) knownDelay(f Facts) *time.Duration {
	switch {
	case s.delayGiven:
		return &s.deleteDelay
	case s.deployed == nil:
		return s.leader(f).DeleteDelay(s.caller)
	}
	return s.leader(f).DeleteDelay(nil, s.deployed)
}

// isSeenToServe reports whether this program is known to serve the driver with these settings.
func (s Settings) isSeenToServe(f Facts, works Answer) bool {
	if s.deployed != nil {
		return s.leader(f).RunsOurs(s.deployed)
	}
	// The sidecar in this container may stand by, or work beside external-provisioner.
	l := s.leadership(f)
	isActive := !s.LeaderElection || l.Holder != ""
	return s.beside && isActive && works.Verdict != No && !l.RunsOriginal() && !f.leaders.leader.RunsOriginal()
}
