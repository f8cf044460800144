package deleted

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// clusterWideList matches the name of a list that is limited neither to a namespace nor to an object.
var clusterWideList = regexp.MustCompile(`^list \w+$`)

// retainedEarly runs undelete, and returns the PVs that it has patched before its first cluster-wide list.
func retainedEarly(t *testing.T, world change, arguments string, interferences ...interference) string {
	t.Helper()
	var early []string
	hasListed := false
	watch := func(s *served, request string, _ int) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if clusterWideList.MatchString(request) && !hasListed {
			hasListed = true
			for _, change := range s.changes {
				early = append(early, strings.TrimPrefix(change, "patch persistentvolumes "))
			}
		}
		return nil
	}
	s := serve(t, all(ourLeader, noVolumes, world), append(interferences, watch)...)
	s.run("undelete " + arguments)

	for _, name := range early {
		if !deleteguard.Retains(s.pv(name)) {
			t.Errorf("%s was patched, but lacks Retain", name)
		}
	}
	slices.Sort(early)
	return strings.Join(early, " ")
}

func TestRetainComesBeforeTheClusterIsRead(t *testing.T) {
	t.Parallel()
	two := all(heldClaim("data"), heldClaim("wal"), pod("db", "data", "wal"))
	inShop := func(w *world) {
		claim := w.claim("wal")
		delete(w.claims, keyOf(claim))
		claim.Namespace, w.pv.Spec.ClaimRef.Namespace = "shop", "shop"
		w.claims[keyOf(claim)] = claim
	}
	standIn := func(w *world) {
		w.pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{FlexVolume: &corev1.FlexPersistentVolumeSource{Driver: "fake"}}
	}
	forged := func(w *world) { w.claim("data").Spec.VolumeName = w.pv.Name }
	scaledDown := all(healthy("data-db-2"), pod("db-2", "data-db-2"), ownedBy("data-db-2", "v1", "Pod", "db-2"))

	for name, tc := range map[string]struct {
		world           change
		arguments, want string
	}{
		"only the named PVC":           {two, "data -n team", "old-data"},
		"the name of a PV":             {two, "pv/old-wal", "old-wal"},
		"all PVCs":                     {all(two, healthy("logs")), "--all -n team", "old-data old-wal"},
		"two namespaces":               {all(two, inShop), "team/data shop/wal", "old-data old-wal"},
		"beside a wrong name":          {two, "pv/typo typo data -n team", "old-data"},
		"a Terminating namespace":      {all(healthy("data"), pod("db", "data"), namespaceDeleted), "--all -n team", "old-data"},
		"a scale-down":                 {scaledDown, "data-db-2 -n team", "old-data-db-2"},
		"another PV is Terminating":    {all(two, pvDeleted), "data -n team", "old-data"},
		"a forged name blocks nothing": {all(two, healthy("logs"), pvDeleted, forged), "data wal -n team", "old-wal"},

		"a healthy PVC":              {healthy("data"), "data -n team", ""},
		"it has Retain":              {all(heldClaim("data"), retained), "data -n team", ""},
		"one PV is Terminating":      {all(two, pvDeleted), "data wal -n team", ""},
		"a restart":                  {two, "data wal -n team --restart", ""},
		"a dry run":                  {two, "data -n team --dry-run=server", ""},
		"a dry run in the client":    {two, "data -n team --dry-run=client", ""},
		"a stand-in":                 {all(heldClaim("data"), standIn), "data -n team", ""},
		"the PV is released already": {all(heldClaim("data"), phase(corev1.VolumeReleased, 0), binderDown), "data -n team", ""},
		"the volume of another PVC":  {all(two, forged), "data -n team", ""},
		"another tenant's volume":    {all(two, inShop, forged), "--all -n team", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := retainedEarly(t, tc.world, tc.arguments); got != tc.want {
				t.Errorf("got Retain on %q, want it on %q", got, tc.want)
			}
		})
	}
}

func TestEarlyRetainSurvivesOtherTrouble(t *testing.T) {
	t.Parallel()
	label := preceding("patch persistentvolumes old-data", 1, func(s *simulation) {
		edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"tier": "gold"} })()
	})
	for name, tc := range map[string]struct {
		trouble interference
		want    string
	}{
		"a PV gets a label":          {label, "old-data old-wal"},
		"one PV cannot be read":      {failing(listOfPVs+" old-data", 1, errUnavailable), "old-wal"},
		"the namespace is forbidden": {failing("get namespaces team", 1, forbidden("namespaces")), "old-data old-wal"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			world := all(heldClaim("data"), heldClaim("wal"), pod("db", "data", "wal"))
			if got := retainedEarly(t, world, "--all -n team", tc.trouble); got != tc.want {
				t.Errorf("got Retain on %q, want it on %q", got, tc.want)
			}
		})
	}
}

func TestPodStopsWhileUndeleteRuns(t *testing.T) {
	t.Parallel()
	release := func(s *simulation) {
		remove(s, s.claim("data"))
		s.moveVolume(s.pv("old-data"))()
	}
	for request, want := range map[string]string{
		listOfPVs:                          `exit 0 reserved\+Retain | the data is safe, .*`,
		"patch persistentvolumes old-data": "exit 1 reserved | reserved, but the data may be gone: it has no delete delay .*",
	} {
		serve(t, all(ourLeader, noDelay, heldByWeb), preceding(request, 1, release)).checkRun("undelete data -n team", want)
	}
}

func TestFailedReadNamesTheRetainedPVs(t *testing.T) {
	t.Parallel()
	s := serve(t, all(ourLeader, heldByWeb, heldClaim("wal"), retained), failing(listOfPVs, 1, errUnavailable))
	s.checkRun("undelete --all -n team", "error: .*etcd is down. PersistentVolume old-data got the reclaim policy Retain, .*")
}
