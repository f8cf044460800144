package e2e

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// notLogged has the rights for requests that the logs of these tests do not show, with the reason.
var notLogged = map[string]string{
	"list events":                       "only the command explain lists them",
	"delete leases.coordination.k8s.io": "Leases of a deleted node are deleted after ten minutes; another test covers this",
}

// forbiddenError matches log lines with a Forbidden error of the API server.
var forbiddenError = regexp.MustCompile(`[^\n]* is forbidden: [^\n]*`)

// reportForbidden fails the test, unless the line is about VolumeAttachments that the feature may not read: the sidecar
// tries them for every driver.
func (p feature) reportForbidden(t *testing.T, line string) {
	t.Helper()
	if !strings.Contains(line, "volumeattachments") || slices.Contains(p.manifests, "rbac-attachments.yaml") {
		t.Errorf("forbidden: %s", line)
	}
}

// Each feature works with exactly the rights that are shipped for it, without Forbidden errors, and all features together use each
// shipped right.
func TestShippedRightsAreSufficientAndNecessary(t *testing.T) { //nolint:tparallel // the used rights are checked after all subtests
	t.Parallel()
	cluster.Integration(t) // If only the subtests were skipped, every right would seem unused.
	cluster.Long(t, "a sidecar for each feature, and "+nodeCleanupTimer)
	var mu sync.Mutex
	used := map[string]bool{}
	t.Run("features", func(t *testing.T) { // returns after its parallel subtests
		for name, p := range features {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := newEnvironment(t, p, shippedRights(t, p.manifests...), "-v=6")
				s.sidecar.MustBeReady(t)
				p.use(s)
				var requests []request
				for _, process := range s.started {
					process.Terminate() // So that the log is complete.
					process.Exits(t, shortTimeout)
					requests = append(requests, requestsOf(t, process.Log())...)
					for _, line := range forbiddenError.FindAllString(process.Log(), -1) {
						p.reportForbidden(t, line)
					}
				}
				if len(requests) == 0 {
					t.Fatal("the logs show no requests")
				}
				mu.Lock()
				defer mu.Unlock()
				for _, request := range requests {
					for _, right := range request.rights {
						used[right.String()] = true
					}
					if request.status == 403 {
						p.reportForbidden(t, request.line)
					}
				}
			})
		}
	})
	if t.Failed() { // Only all features together use all rights.
		return
	}
	for _, right := range shippedRights(t, "rbac-*.yaml").all() {
		if right.Resource == "volumeattributesclasses" && !cluster.Shared(t).Has(cluster.AttributesClasses) {
			continue // Its feature was skipped.
		}
		if reason := notLogged[right.String()]; !used[right.String()] && reason == "" {
			t.Errorf("shipped but never used: %s", right)
		}
	}
}

// missingRight is a test in which the sidecar lacks a right.
type missingRight struct {
	feature string
	// resource and verbs are separated by spaces; "" for all verbs.
	resource, verbs string
	args            []string
	// check tests what fails without the right, and what still works.
	check func(*environment)
	// wantLog must be in the log.
	wantLog string
	// short runs the case in `make test` too.
	short bool
}

func (r missingRight) matches(right deploy.Right) bool {
	return slices.Contains(strings.Fields(r.resource), right.Resource) &&
		(r.verbs == "" || slices.Contains(strings.Fields(r.verbs), right.Verb))
}

func TestMissingRightIsReported(t *testing.T) {
	t.Parallel()
	for name, r := range missingRights {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if !r.short {
				cluster.Long(t, "it starts a sidecar for each shipped right")
			}
			p := features[r.feature]
			left, dropped := shippedRights(t, p.manifests...).without(r.matches)
			if dropped == 0 {
				t.Fatalf("%v have no right to %s %s", p.manifests, r.verbs, r.resource)
			}
			s := newEnvironment(t, p, left, r.args...)
			r.check(s)
			await.Until(t, "the log contains "+r.wantLog, func() bool { return strings.Contains(plain(s.sidecar.Log()), r.wantLog) })
		})
	}
}

// missingRights covers each shipped right, and features each RBAC manifest.
func TestEachRightHasATestWithoutIt(t *testing.T) {
	t.Parallel()
	for _, file := range slices.Sorted(maps.Keys(featureManifests())) {
		for _, right := range shippedRights(t, file).all() {
			if right.String() == "list events" {
				continue // the sidecar itself does not use it
			}
			if !slices.ContainsFunc(slices.Collect(maps.Values(missingRights)), func(r missingRight) bool {
				return slices.Contains(features[r.feature].manifests, file) && r.matches(right)
			}) {
				t.Errorf("%s: missingRights has no test without: %s", file, right)
			}
		}
	}
	for _, object := range deploy.Objects(t, "rbac-*.yaml") {
		if !featureManifests()[object.File] {
			t.Errorf("no feature uses %s", object.File)
		}
	}
}

// featureManifests returns the RBAC manifests of all features.
func featureManifests() map[string]bool {
	files := map[string]bool{}
	for _, p := range features {
		for _, file := range p.manifests {
			files[file] = true
		}
	}
	return files
}

// staysUnready checks that the sidecar does not become ready, and provisions nothing, because it may not list something.
func staysUnready(s *environment) {
	s.t.Helper()
	unreadyWithout(`\w+`)(s)
}

// unreadyWithout returns staysUnready for a resource, which /readyz must name. Every sidecar is unready while it starts,
// so the check waits until the forbidden caches are the only ones missing.
func unreadyWithout(resource string) func(*environment) {
	onlyForbidden := regexp.MustCompile(`(?m)^not ready: caches: not synced yet: ([^;\n]*cannot (list|watch) resource "` + resource + `"[^;\n]*;?)+$`)
	return func(s *environment) {
		s.t.Helper()
		lacksOnlyTheRight := func(ctx context.Context) (bool, error) {
			status, body, err := s.sidecar.Get(ctx, "/readyz")
			if status == http.StatusOK {
				return false, errors.New("the sidecar is ready")
			}
			return status == http.StatusServiceUnavailable && onlyForbidden.MatchString(body), err
		}
		await.Eventually(s.t, "/readyz names only the forbidden "+resource, lacksOnlyTheRight)
		s.handOver("unserved")
		await.Eventually(s.t, "/readyz still names only the forbidden "+resource, lacksOnlyTheRight)
		if calls := s.Driver.Calls("CreateVolume"); len(calls) > 0 {
			s.t.Errorf("calls %v", calls)
		}
	}
}
