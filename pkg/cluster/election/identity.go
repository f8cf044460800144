package election

// IsOwnProgram reports whether the holderIdentity of a Lease belongs to any release of this
// program, as opposed to another program such as external-provisioner.
func IsOwnProgram(identity string) bool { return isOurIdentity(identity) }
