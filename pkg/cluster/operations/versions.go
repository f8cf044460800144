package operations

import "cmp"

// A record can outlive its operation, for example during a rollback. So each write stores how far the
// caches had got, and a later process asks the API server whether the PersistentVolume has existed since.
// The versions aren't part of entry.content, because a change of them must not cause a write.

// withVersions returns the content for a write of the entry that begins now. The caller must hold mu.
func (s *Store) withVersions(e *entry) content {
	if s.cfg.Versions != nil && !e.keepsVersions {
		pvs, claims := s.cfg.Versions(e.claim)
		e.versions.PVs = cmp.Or(pvs, e.versions.PVs)
		e.versions.Claims = cmp.Or(claims, e.versions.Claims) // After its deletion, the cache lacks the claim.
	}
	written := e.content
	written.status.Versions = e.versions
	return written
}
