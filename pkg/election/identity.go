package election

// IsOwnProgram reports whether the holderIdentity of a lease is that of a process of this program, in any release.
func IsOwnProgram(identity string) bool { return isOurIdentity(identity) }
