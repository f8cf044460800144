package main

const (
	insideGuards = guardTable + "/inside.go"
	insidePaths  = "pkg/volume/directory/inside.go"
	families     = "pkg/volume/directory/families.go"
	fileServer   = "pkg/volume/directory/fileserver.go"
)

var (
	wholeExports = only(deleter, "TestWholeExportIsKept")
	innerVolumes = only(deleter, "TestDirectoryWithAVolumeInsideIsKept")
	handWritten  = only(deleter, "TestHandWrittenPVProtectsTheVolumeThatItLeadsInto")
	tenants      = only(deleter, "TestTenantHoldsNoVolumeByTheNameOfAPVC")
)

// insideFaults each move one limit of the guards that keep a volume for the PVs inside it. The guards
// themselves are turned off like all others of their table.
var insideFaults = []coreFault{
	// What keeps too little.
	{"RootOfAServerErased", wholeExports, fileServer, `return found && normalized(field) == ""`, unmet},
	{"AttributeRetainsAnExport", wholeExports, fileServer, "!handleSays(source, onDeleteRetain)", "$ANCHOR && !($ON && dir.Retains)"},
	{"ShortenedNameHidesAVolume", innerVolumes, insideGuards, "isProvisioned := directory.NamesProvisioner(other.PV)", unmet},
	{"InnerVolumeNotListed", innerVolumes, "pkg/cluster/lookup/sharing.go", "if err != nil || listed == nil", "$ANCHOR || $ON"},
	{"ParentDirIgnored", innerVolumes, families, `parent == ""`, "$ANCHOR || $ON"},
	{"MountedShareIgnored", handWritten, families, "&& mountsOtherShare(pv, share)", unmet},
	{"RecreatedPVIsReused", handWritten, guardTable + "/owndirectory.go", "!v.Directory.IsNamedAfterAVolume()", "($ANCHOR || $ON)"},
	{"RenamedCopyIgnored", handWritten, insideGuards, "directory.IsRenamedCopy(other.PV, v.Name)", unmet},
	{"CephHandleIgnored", handWritten, insidePaths, "strings.HasPrefix(handle, cephPrefix)", unmet},
	{"ReleasedRetainIgnored", handWritten, insideGuards, "case twin.retains():", "case twin.retains() && !($ON && phase != corev1.VolumeBound):"},
	{
		"ReservedPVIgnored", only(deleter, "TestHandWrittenPVInItsOwnDelay"), insideGuards,
		"&& !twin.isDeletable()", "$ANCHOR && !($ON && phase == corev1.VolumeReleased && !twin.Delayed)",
	},
	{
		"KeptVolumeErasedOnRetry", only(deleter, "TestKeepingIsFinalAlthoughThePVCannotBeRemoved"), deleter + "/judge.go",
		"kept.Twin != nil", unmet,
	},

	// What keeps too much.
	{"AnyServerContains", innerVolumes, insidePaths, "!matches(d.Host, other.Host)", unmet},
	{"AnyHandleHasAUUID", handWritten, insidePaths, `const cephPrefix = "0001-"`, `var cephPrefix = map[bool]string{false: "0001-"}[$ON]`},
	{"TenantHoldsByUUID", tenants, insideGuards, "return isHandWritten &&", "return (isHandWritten || $ON) &&"},
	{"TenantHoldsByShortenedName", only(deleter, "TestTenantHoldsNoVolumeThroughAShortenedName"), insideGuards, "s.LooksShortened(other.Name)", unmet},
	{"MovedPVIsHandWritten", tenants, insidePaths, `NamesProvisioner(pv) && volume.UUIDAtEnd(pv.Name) != ""`, unmet},
	{"ForgottenPVKeepsReusedDirectory", only(deleter, "TestOnlyABoundPVProtectsAReusedDirectory"), insideGuards, "isInReusedDirectory(f.Volume)", unmet},
}
