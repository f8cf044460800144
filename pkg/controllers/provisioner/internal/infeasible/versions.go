package infeasible

import (
	"context"
	"time"

	"golang.org/x/sync/singleflight"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/attributesclass"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// versionSharedFor is how long one read of a Secret or VolumeAttributesClass also serves other
// paused claims. It is shorter than the default backoff, so a claim's next check sees any change
// that the shared read has missed.
const versionSharedFor = 900 * time.Millisecond

// attributesOrSecretChanged reports whether the VolumeAttributesClass or the Secret of a rejected
// CreateVolume request has changed since. Neither is watched, so it reads them from the API server.
// An object that can't be read counts as unchanged.
func (p *Pauses) attributesOrSecretChanged(ctx context.Context, s provisioning.Blocked) bool {
	claim := s.Plan.Claim.UID
	if vac := s.Plan.VAC; vac != nil {
		read := func() (metav1.Object, error) {
			return attributesclass.Get(ctx, p.reader.Client, vac.Name)
		}
		if changed := p.versions.changed(claim, vac.Name, vac.ResourceVersion, read); changed {
			return true
		}
	}

	ref := s.Plan.Secrets.Provisioner
	if ref == nil {
		return false
	}
	read := func() (metav1.Object, error) { return cluster.GetSecret(ctx, p.reader.Client, ref.Namespace, ref.Name) }
	return p.versions.changed(claim, ref.Namespace+"/"+ref.Name, s.SecretVersion, read)
}

// versions lets paused claims share their reads of an object. Hundreds of claims with one Secret
// would otherwise use up the rate limit that healthy claims need. It is safe for concurrent use.
type versions struct {
	reading singleflight.Group
	// recent holds the last versionRead for each object's key.
	recent *cache.Expiring
}

type versionRead struct {
	// version is the resource version, or "" if the read has failed.
	version string
	// by is the claim for which the object was read.
	by types.UID
}

func (r versionRead) differsFrom(known string) bool { return r.version != "" && r.version != known }

func newVersions() *versions { return &versions{recent: cache.NewExpiring()} }

// changed reports whether the resource version of the object with the key differs from known, which
// is the version that the claim's request used.
func (v *versions) changed(claim types.UID, key, known string, read func() (metav1.Object, error)) bool {
	// Another claim's read can confirm the known version. But a remembered version that differs may
	// be the older of the two, so only a new read can show a change.
	remembered, _ := v.recent.Get(key)
	if last, found := remembered.(versionRead); found && last.by != claim && !last.differsFrom(known) {
		return false
	}

	shared, _, _ := v.reading.Do(key, func() (any, error) {
		now := versionRead{by: claim}
		if object, err := read(); err == nil {
			now.version = object.GetResourceVersion()
		}
		v.recent.Set(key, now, versionSharedFor)
		return now, nil
	})
	now, _ := shared.(versionRead)
	return now.differsFrom(known)
}
