package duel

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// spacing is the deadline of CreateVolume, and so the unit of the sidecar's waits.
const spacing = time.Second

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
}

// sharesDirectories reports whether the class gives several volumes one directory.
func (b backend) sharesDirectories() bool { return b.habits.DirectoryParameter != "" }

// hasOneDirectory reports whether that is the same for all claims of a story.
func (b backend) hasOneDirectory() bool { return b.parameters["subDir"] == ofNamespace }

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
	ofNamespace = "${pvc.metadata.namespace}"
	ofClaim     = ofNamespace + "/${pvc.metadata.name}"
)

// deletingTime is longer than the deadline of DeleteVolume, so that a directory goes after its call was cut off.
const deletingTime = spacing * 3 / 2

// The class parameter by which a class is right or wrong.
const tierKey, mistyped = "tier", "mistyped"

// The Secret of a class that needs one, and its key.
const secretName, secretKey = "login", "password"

var (
	wrongTier = map[string]string{tierKey: mistyped}
	backends  = []backend{
		{"one request for each name", memdriver.Habits{
			SameSegmentOnly: true, WrongParameters: wrongTier, AbortedByDefault: true, AlternateAlreadyExists: true,
		}, memdriver.Rule{Code: codes.Aborted}, oneZone, nil},
		{"names per zone", memdriver.Habits{
			NamesPerSegment: true, WrongParameters: wrongTier, UnavailableByDefault: true,
		}, memdriver.Rule{Code: codes.Unavailable}, oneZone, nil},
		{"copies beside their source", memdriver.Habits{
			CopyBesideSource: true, SourceFirst: true, WrongParameters: wrongTier, UnavailableByDefault: true,
		}, memdriver.Rule{Code: codes.Unavailable}, oneZone, nil},
		{"local disks", memdriver.Habits{
			NamesPerSegment: true, NameOnly: true, WrongParameters: wrongTier, MessageBeforeError: true,
		}, memdriver.Rule{Hang: true}, oneNode, nil},
		{"a lock for each name", memdriver.Habits{
			LockWhileMaking: true, NameOnly: true, WrongParameters: wrongTier, AlwaysTopology: true, ControllerOnly: true,
		}, memdriver.Rule{Code: codes.DeadlineExceeded}, everywhere, nil},
		{"directories that the handle hints at", memdriver.Habits{
			DirectoryParameter: "subDir", DeletingTime: deletingTime, NameOnly: true, UnreachableParameters: wrongTier,
		}, memdriver.Rule{Hang: true}, everywhere, map[string]string{"subDir": ofClaim}},
		{"directories named after claims", memdriver.Habits{
			DirectoryParameter: "subDir", DirectoryAttributes: true, DeletingTime: deletingTime, CopyAtEachCall: true,
			NameOnly: true, UnreachableParameters: wrongTier,
		}, memdriver.Rule{Hang: true}, everywhere, map[string]string{"server": "nas", "share": "/export", "subDir": ofClaim}},
		{"one directory for the namespace", memdriver.Habits{
			DirectoryParameter: "subDir", DirectoryAttributes: true, DeletingTime: deletingTime, ArchiveOnDelete: true,
			SkipDeleteWithoutSecret: secretKey, NameOnly: true, WrongParameters: wrongTier,
		}, memdriver.Rule{Code: codes.Unavailable}, everywhere, map[string]string{"source": "//nas/export", "subDir": ofNamespace}},
		{"a directory that can be deleted once", memdriver.Habits{
			DirectoryParameter: "subDir", DirectoryAttributes: true, SecondDeleteFails: true, NameOnly: true, WrongParameters: wrongTier,
		}, memdriver.Rule{Code: codes.Unavailable}, everywhere, map[string]string{"server": "nas", "share": "/export", "subDir": ofNamespace}},
		{"directories behind access points", memdriver.Habits{
			DirectoryParameter: "subPathPattern", HandleHidesDirectory: true, DeletingTime: deletingTime,
			NameOnly: true, WrongParameters: wrongTier,
		}, memdriver.Rule{Code: codes.Unavailable}, everywhere, map[string]string{"subPathPattern": "${.PVC.name}", "ensureUniqueDirectory": "false"}},
		// With the name template, these characters are the same for the first and the second claim.
		{"short names", memdriver.Habits{
			NameLength: len("world-12345-data"), WrongParameters: wrongTier,
		}, memdriver.Rule{Code: codes.Unavailable}, everywhere, nil},
	}
)

// incident is something that happens in a story.
type incident string

const (
	classMistyped incident = "the class has a wrong parameter"
	soldOut       incident = "the first segment is sold out"
	outage        incident = "the storage system goes down"
	recovery      incident = "the storage system recovers"
	served        incident = "all is repaired, and the claims are bound"

	sidecarKilled   incident = "the sidecar is killed"
	sidecarStopped  incident = "the sidecar is stopped"
	driverRestarted incident = "the driver restarts"

	claimDeleted     incident = "the first claim is deleted"
	claimRenewed     incident = "the first claim is deleted and created again"
	claimReapplied   incident = "the first claim is deleted, and created again while the driver deletes its directory"
	classChanged     incident = "the class gets another, valid parameter"
	classReinstalled incident = "the class is created again as it was"
	classRemoved     incident = "the class is deleted"
	classMadeUnique  incident = "the class is replaced by one that gives each volume its own directory"

	deletionUndone incident = "the first claim is deleted, and its user undoes that"
	delayDropped   incident = "the class is created again and the sidecar restarts, both without the delete delay"
	sourceDeleted  incident = "the first claim and its source are deleted"
	secretDeleted  incident = "the Secret is deleted, and then both claims"

	nodeAdded    incident = "a node joins in a new segment"
	nodeReplaced incident = "the oldest node is replaced in its zone"
	nodeMoved    incident = "the oldest node is replaced in a new segment"
)

// step is an incident and the pause after it. Pauses only vary the stories: no promise depends on one.
type step struct {
	incident incident
	pause    time.Duration
}

// origin is what the first and the second claim are made from.
type origin string

const (
	nothing  origin = ""
	cloned   origin = "clones"
	restored origin = "restores"
)

// The delete delays. No story outlasts the long one: the administrator ends it.
const shortDelay, longDelay = 3 * spacing, time.Hour

// options are the choices of the administrator.
type options struct {
	// late: the class waits for the first consumer.
	late   bool
	retain bool
	// delay is the delete delay. The annotation of the class sets it if delayByClass is set, else the flag.
	delay        time.Duration
	delayByClass bool

	nameTemplate, leaderElection bool
	// nodeDeployment: the cluster has one node, and the sidecar runs there.
	nodeDeployment bool
}

// story is what a seed stands for.
type story struct {
	seed    uint64
	backend backend
	options
	origin origin
	// slow: no volume is finished before the storage system recovers.
	slow bool
	// steps[0] is in effect before the claims are created; its incident may be empty.
	steps []step
}

func pick[T any](random *rand.Rand, choice ...T) T { return choice[random.IntN(len(choice))] }

func storyOf(seed uint64) story {
	random := rand.New(rand.NewPCG(seed, 5))
	// Consecutive seeds cover all backends.
	s := story{seed: seed, backend: backends[seed%uint64(len(backends))]}
	s.options = optionsFor(s.backend, random)
	switch {
	case s.backend.habits.CopyBesideSource, s.backend.habits.CopyAtEachCall:
		s.origin = pick(random, cloned, restored)
	case s.backend.reach == everywhere && !s.backend.hasOneDirectory(), s.nodeDeployment:
		s.origin = pick(random, nothing, nothing, cloned, restored)
	}

	// The sidecar acts after one spacing, and after three.
	pauses := []time.Duration{0, spacing / 2, spacing * 3 / 2, spacing * 3 / 2, spacing * 7 / 2}
	add := func(choice []incident) {
		s.steps = append(s.steps, step{pick(random, choice...), pick(random, pauses...)})
	}
	openings, later := s.possibleIncidents()
	add(openings)
	s.slow = s.steps[0].incident == "" || random.IntN(2) == 0
	// Half of the stories in which one claim can harm another have data from the start.
	if (s.backend.sharesDirectories() || s.delay > 0) && random.IntN(2) == 0 {
		s.steps = append(s.steps, step{incident: served})
	}
	for range 2 + random.IntN(3) {
		add(later)
	}
	return s
}

func optionsFor(b backend, random *rand.Rand) options {
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	o := options{retain: oneIn(6), nameTemplate: oneIn(3) || b.habits.NameLength > 0, leaderElection: oneIn(3)}
	if !o.retain {
		o.delay = pick(random, 0, 0, shortDelay, longDelay)
		o.delayByClass = o.delay > 0 && oneIn(2)
	}
	switch {
	case b.reach == everywhere:
	case oneIn(4):
		o.nodeDeployment, o.leaderElection, o.late = true, false, oneIn(2)
	default:
		o.late = b.reach == oneNode || !oneIn(4)
	}
	return o
}

// possibleIncidents returns what can open the story and what can follow. The more likely ones are repeated.
func (s story) possibleIncidents() (openings, later []incident) {
	openings = []incident{"", "", "", classMistyped, outage}
	later = []incident{
		sidecarKilled, sidecarKilled, sidecarKilled, sidecarStopped, driverRestarted, outage, recovery,
		claimDeleted, claimRenewed, claimRenewed, claimRenewed, classChanged, classReinstalled, classRemoved,
	}
	if s.backend.reach != everywhere && !s.nodeDeployment {
		openings = append(openings, soldOut)
		later = append(later, nodeAdded, nodeReplaced, nodeMoved, nodeMoved, nodeMoved, nodeMoved)
	}
	if s.backend.sharesDirectories() {
		later = append(later, claimReapplied, claimReapplied, served, classMadeUnique)
	}
	if s.backend.needsSecret() {
		later = append(later, secretDeleted, secretDeleted, secretDeleted, secretDeleted)
	}
	if s.delay > 0 {
		later = append(later, claimDeleted, delayDropped, delayDropped)
	}
	if s.delay == longDelay {
		later = append(later, deletionUndone, deletionUndone, deletionUndone)
	}
	if s.origin == cloned {
		later = append(later, sourceDeleted, sourceDeleted)
	}
	return openings, later
}

func (s story) has(incidents ...incident) bool {
	return slices.ContainsFunc(s.steps, func(st step) bool { return slices.Contains(incidents, st.incident) })
}

// mayReplaceRequest reports whether the sidecar may ask for a volume in another way than it is being made. That a node
// has gone is not enough: the sidecar must also have lost sight of the driver's work, or the storage goes with the node.
func (s story) mayReplaceRequest() bool {
	return s.has(classMistyped, classChanged) || s.backend.reach == oneNode ||
		s.has(nodeReplaced, nodeMoved) && s.has(sidecarKilled, sidecarStopped, delayDropped, driverRestarted, outage)
}

// traits names what is special about the story, beside its backend and its steps.
func (s story) traits() (traits []string) {
	for trait, applies := range map[string]bool{
		"slow": s.slow, "WaitForFirstConsumer": s.late, "Retain": s.retain, string(s.origin): s.origin != nothing,
		"name template": s.nameTemplate, "leader election": s.leaderElection, "node deployment": s.nodeDeployment,
		"a delay of " + s.delay.String() + " by flag":  s.delay > 0 && !s.delayByClass,
		"a delay of " + s.delay.String() + " by class": s.delayByClass,
	} {
		if applies {
			traits = append(traits, trait)
		}
	}
	slices.Sort(traits)
	return traits
}

func (s story) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %s (%s)", s.seed, s.backend.name, strings.Join(s.traits(), ", "))
	for _, st := range s.steps {
		if st.incident != "" {
			fmt.Fprintf(&b, "; %s", st.incident)
		}
	}
	return b.String()
}
