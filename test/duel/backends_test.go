package duel

import (
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// backend is a kind of storage system.
type backend struct {
	name   string
	habits memdriver.Habits
	// outage is what CreateVolume does while the storage system is down.
	outage memdriver.Rule
	// reach is what a volume is accessible from.
	reach reach
	// parameters are those of its class, beside the tier.
	parameters map[string]string
	// doubtful is set if no PersistentVolume shows for certain that a deletion would erase the files of another volume.
	doubtful bool
}

// sharesDirectories reports whether the class gives several volumes one directory. All others are outside the
// sidecar's table of drivers.
func (b backend) sharesDirectories() bool { return b.habits.DirectoryParameter != "" }

// hasOneDirectory reports whether that is the same for all claims of a story.
func (b backend) hasOneDirectory() bool {
	directory := b.parameters[b.habits.DirectoryParameter]
	return b.sharesDirectories() && !strings.Contains(directory, ofName) && directory != accessPointOfName
}

// onlyLooksShared reports whether its volumes have something in common, but no data.
func (b backend) onlyLooksShared() bool {
	return b.habits.ParentParameter != "" || b.habits.CommonAttributes != nil
}

// needsDelay reports whether only a delete delay protects its files. Without one, nothing is promised.
func (b backend) needsDelay() bool { return b.doubtful && !b.habits.DeleteKeepsDirectory }

// hasSecondName reports whether its server can get another name.
func (b backend) hasSecondName() bool { return b.doubtful && b.parameters["server"] != "" }

// needsSecret reports whether its class names a Secret.
func (b backend) needsSecret() bool { return b.habits.SkipDeleteWithoutSecret != "" }

type reach int

const (
	everywhere reach = iota
	oneZone
	oneNode
)

// The directories that a class can name.
const (
	ofNamespace, ofName = "${pvc.metadata.namespace}", "${pvc.metadata.name}"
	ofClaim             = ofNamespace + "/" + ofName
	accessPointOfName   = "${.PVC.name}"
)

// deletingTime is longer than the deadline of DeleteVolume, so that a directory goes after its call was cut off.
const deletingTime = spacing * 3 / 2

// The class parameter by which a class is right or wrong.
const tierKey, mistyped = "tier", "mistyped"

// The Secret of a class that needs one, and its key.
const secretName, secretKey = "login", "password"

var (
	wrongTier    = map[string]string{tierKey: mistyped}
	unavailable  = memdriver.Rule{Code: codes.Unavailable}
	accessPoints = map[string]string{
		"fileSystemId": "fs-0001", "basePath": "/claims", "subPathPattern": accessPointOfName, "ensureUniqueDirectory": "false",
	}
)

var backends = []backend{
	{name: "one request for each name", habits: memdriver.Habits{
		SameSegmentOnly: true, WrongParameters: wrongTier, AbortedByDefault: true, AlternateAlreadyExists: true,
	}, outage: memdriver.Rule{Code: codes.Aborted}, reach: oneZone},
	{name: "names per zone", habits: memdriver.Habits{
		NamesPerSegment: true, WrongParameters: wrongTier, UnavailableByDefault: true,
	}, outage: unavailable, reach: oneZone},
	{name: "copies beside their source", habits: memdriver.Habits{
		CopyBesideSource: true, SourceFirst: true, WrongParameters: wrongTier, UnavailableByDefault: true,
	}, outage: unavailable, reach: oneZone},
	{name: "local disks", habits: memdriver.Habits{
		NamesPerSegment: true, NameOnly: true, WrongParameters: wrongTier, MessageBeforeError: true,
	}, outage: memdriver.Rule{Hang: true}, reach: oneNode},
	{name: "a lock for each name", habits: memdriver.Habits{
		LockWhileMaking: true, NameOnly: true, WrongParameters: wrongTier, AlwaysTopology: true, ControllerOnly: true,
	}, outage: memdriver.Rule{Code: codes.DeadlineExceeded}},
	// With the name template, these characters are the same for the first and the second claim.
	{name: "short names", habits: memdriver.Habits{
		NameLength: len("world-12345-data"), WrongParameters: wrongTier,
	}, outage: unavailable},

	// The volumes of these only look as if they shared data.
	{name: "the claim's name in the handle by chance", habits: memdriver.Habits{
		ParentParameter: "pool", DeletingTime: deletingTime, NameOnly: true, UnreachableParameters: wrongTier,
	}, outage: memdriver.Rule{Hang: true}, parameters: map[string]string{"pool": ofName, "tags": "claim=" + ofName}},
	{name: "one server for all volumes", habits: memdriver.Habits{
		CommonAttributes: map[string]string{"server": "nas", "share": "true"}, NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable},
	{name: "one parent directory", habits: memdriver.Habits{
		ParentParameter: "subDir", DirectoryAttributes: true, NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: map[string]string{"subDir": "volumes"}},

	// These give several volumes one directory.
	{name: "directories named after claims", habits: memdriver.Habits{
		DirectoryParameter: "subDir", DirectoryAttributes: true, DeletingTime: deletingTime, CopyAtEachCall: true,
		NameOnly: true, UnreachableParameters: wrongTier,
	}, outage: memdriver.Rule{Hang: true}, parameters: map[string]string{"server": "nas", "share": "/export", "subDir": ofClaim}},
	{name: "one directory for the namespace", habits: memdriver.Habits{
		DirectoryParameter: "subDir", DirectoryAttributes: true, DeletingTime: deletingTime, ArchiveParameter: "onDelete",
		SkipDeleteWithoutSecret: secretKey, NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: map[string]string{"source": "//nas/export", "subDir": ofNamespace, "onDelete": "archive"}},
	{name: "a directory that can be deleted once", habits: memdriver.Habits{
		DirectoryParameter: "subDir", DirectoryAttributes: true, SecondDeleteFails: true, NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: map[string]string{"server": "nas", "share": "/export", "subDir": ofNamespace}},
	{name: "a server with two names", habits: memdriver.Habits{
		DirectoryParameter: "subDir", DirectoryAttributes: true, NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: map[string]string{"server": "nas", "share": "/export", "subDir": ofNamespace}, doubtful: true},
	{name: "a fixed share of an account", habits: memdriver.Habits{
		DirectoryParameter: "shareName", DirectoryAttributes: true, HandleNamesAccount: true, DeletingTime: deletingTime,
		NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: map[string]string{"storageAccount": "files", "shareName": "fixed"}},
	{name: "containers named after claims, in an account that the driver chooses", habits: memdriver.Habits{
		DirectoryParameter: "containerName", DirectoryAttributes: true, HandleNamesAccount: true, DeletingTime: deletingTime,
		NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: map[string]string{"containerName": ofNamespace + "-" + ofName}},
	{name: "access points that leave their directory", habits: memdriver.Habits{
		DirectoryParameter: "subPathPattern", HandleHidesDirectory: true, DeleteKeepsDirectory: true,
		NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: accessPoints, doubtful: true},
	{name: "access points that erase their directory", habits: memdriver.Habits{
		DirectoryParameter: "subPathPattern", HandleHidesDirectory: true, DeletingTime: deletingTime,
		NameOnly: true, WrongParameters: wrongTier,
	}, outage: unavailable, parameters: accessPoints, doubtful: true},
}
