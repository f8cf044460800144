package infeasible

import (
	"context"
	"time"

	"golang.org/x/sync/singleflight"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// versionSharedFor is how long other paused claims may reuse one read of a Secret or
// VolumeAttributesClass. It is shorter than the default backoff, so if a reused read misses a
// change, the claim's next check sees that change.
const versionSharedFor = 900 * time.Millisecond

// attributesOrSecretChanged reports whether the VolumeAttributesClass or the Secret of a rejected
// CreateVolume request has changed since the request. No informer watches these objects, so they
// are read from the API server. An object that can't be read counts as unchanged.
func (p *Pauses) attributesOrSecretChanged(ctx context.Context, state provisioning.Blocked) bool {
	claim := state.Plan.Claim.UID
	if vac := state.Plan.VAC; vac != nil {
		read := func() (metav1.Object, error) {
			return cluster.GetAttributesClass(ctx, p.reader.Client, vac.Name)
		}
		if changed := p.versions.changed(claim, vac.Name, vac.ResourceVersion, read); changed {
			return true
		}
	}

	ref := state.Plan.Secrets.Provisioner
	if ref == nil {
		return false
	}
	read := func() (metav1.Object, error) { return p.reader.Secrets.Read(ctx, p.reader.Client, ref) }
	return p.versions.changed(claim, ref.Namespace+"/"+ref.Name, state.SecretVersion, read)
}

// versions lets paused claims share their reads of an object. Without it, hundreds of claims with
// one Secret would use up the rate limit that healthy claims need. It is safe for concurrent use.
type versions struct {
	inFlight singleflight.Group
	// recent holds the last versionRead for each object's key.
	recent *cache.Expiring
}

type versionRead struct {
	// version is the resource version, or "" if the read has failed.
	version string
	// readFor is the claim for which the object was read.
	readFor types.UID
}

func (r versionRead) differsFrom(known string) bool { return r.version != "" && r.version != known }

func newVersions() *versions { return &versions{recent: cache.NewExpiring()} }

// changed reports whether the object with the key has another resource version than known, which is
// the version that the claim's request used. It may call read to get the object.
func (v *versions) changed(claim types.UID, key, known string, read func() (metav1.Object, error)) bool {
	// Skip the read if a recent read for another claim found the known version, or failed. A different
	// version from that read may be older than the known one, so only a new read can show a change.
	remembered, _ := v.recent.Get(key)
	if last, found := remembered.(versionRead); found && last.readFor != claim && !last.differsFrom(known) {
		return false
	}

	result, _, _ := v.inFlight.Do(key, func() (any, error) {
		fresh := versionRead{readFor: claim}
		if object, err := read(); err == nil {
			fresh.version = object.GetResourceVersion()
		}
		v.recent.Set(key, fresh, versionSharedFor)
		return fresh, nil
	})
	fresh, _ := result.(versionRead)
	return fresh.differsFrom(known)
}
