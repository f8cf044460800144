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
}

type reach int

const (
	everywhere reach = iota
	oneZone
	oneNode
)

// The class parameter by which a class is right or wrong.
const tierKey, mistyped = "tier", "mistyped"

var (
	wrongTier = map[string]string{tierKey: mistyped}
	backends  = []backend{
		{"one request for each name", memdriver.Habits{
			SameSegmentOnly: true, WrongParameters: wrongTier, AbortedByDefault: true, AlternateAlreadyExists: true,
		}, memdriver.Rule{Code: codes.Aborted}, oneZone},
		{"names per zone", memdriver.Habits{
			NamesPerSegment: true, WrongParameters: wrongTier, UnavailableByDefault: true,
		}, memdriver.Rule{Code: codes.Unavailable}, oneZone},
		{"copies beside their source", memdriver.Habits{
			CopyBesideSource: true, SourceFirst: true, WrongParameters: wrongTier, UnavailableByDefault: true,
		}, memdriver.Rule{Code: codes.Unavailable}, oneZone},
		{"local disks", memdriver.Habits{
			NamesPerSegment: true, NameOnly: true, WrongParameters: wrongTier, MessageBeforeError: true,
		}, memdriver.Rule{Hang: true}, oneNode},
		{"a lock for each name", memdriver.Habits{
			LockWhileMaking: true, NameOnly: true, WrongParameters: wrongTier, AlwaysTopology: true, ControllerOnly: true,
		}, memdriver.Rule{Code: codes.DeadlineExceeded}, everywhere},
		{"directories named after claims", memdriver.Habits{
			DirectoryParameter: "subDir", NameOnly: true, UnreachableParameters: wrongTier,
		}, memdriver.Rule{Hang: true}, everywhere},
	}
)

// incident is something that happens in a story.
type incident string

const (
	classMistyped incident = "the class has a wrong parameter"
	soldOut       incident = "the first segment is sold out"
	outage        incident = "the storage system goes down"
	recovery      incident = "the storage system recovers"

	sidecarKilled   incident = "the sidecar is killed"
	sidecarStopped  incident = "the sidecar is stopped"
	driverRestarted incident = "the driver restarts"

	claimDeleted     incident = "the first claim is deleted"
	claimRenewed     incident = "the first claim is deleted and created again"
	classChanged     incident = "the class gets another, valid parameter"
	classReinstalled incident = "the class is created again as it was"

	nodeAdded    incident = "a node joins in a new segment"
	nodeReplaced incident = "the oldest node is replaced in its zone"
	nodeMoved    incident = "the oldest node is replaced in a new segment"
)

// step is an incident and the pause after it. Pauses only vary the stories: no promise depends on one.
type step struct {
	incident incident
	pause    time.Duration
}

// story is what a seed stands for.
type story struct {
	seed    uint64
	backend backend
	// slow: no volume is finished before the storage system recovers.
	slow bool
	// late: the class waits for the first consumer.
	late   bool
	retain bool
	// steps[0] is in effect before the claims are created; its incident may be empty.
	steps []step
}

func storyOf(seed uint64) story {
	random := rand.New(rand.NewPCG(seed, 0))
	// Consecutive seeds cover all backends.
	s := story{seed: seed, backend: backends[seed%uint64(len(backends))], retain: random.IntN(6) == 0}
	openings := []incident{"", "", "", classMistyped, outage}
	later := []incident{
		sidecarKilled, sidecarKilled, sidecarStopped, driverRestarted, outage, recovery,
		claimDeleted, claimRenewed, claimRenewed, classChanged, classReinstalled,
	}
	if s.backend.reach != everywhere {
		s.late = s.backend.reach == oneNode || random.IntN(4) > 0
		openings = append(openings, soldOut)
		later = append(later, nodeAdded, nodeReplaced, nodeMoved, nodeMoved, nodeMoved)
	}
	// The sidecar acts after one spacing, and after three.
	pauses := []time.Duration{0, spacing / 2, spacing * 3 / 2, spacing * 3 / 2, spacing * 7 / 2}
	add := func(choice []incident) {
		s.steps = append(s.steps, step{choice[random.IntN(len(choice))], pauses[random.IntN(len(pauses))]})
	}
	add(openings)
	s.slow = s.steps[0].incident == "" || random.IntN(2) == 0
	for range 2 + random.IntN(3) {
		add(later)
	}
	return s
}

func (s story) has(incidents ...incident) bool {
	return slices.ContainsFunc(s.steps, func(st step) bool { return slices.Contains(incidents, st.incident) })
}

// mayReplaceRequest reports whether the sidecar may ask for a volume in another way than it is being made. That a node
// has gone is not enough: the sidecar must also have lost sight of the driver's work, or the storage goes with the node.
func (s story) mayReplaceRequest() bool {
	return s.has(classMistyped, classChanged) || s.backend.reach == oneNode ||
		s.has(nodeReplaced, nodeMoved) && s.has(sidecarKilled, sidecarStopped, driverRestarted, outage)
}

func (s story) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %s (slow: %t, WaitForFirstConsumer: %t, Retain: %t)", s.seed, s.backend.name, s.slow, s.late, s.retain)
	for _, st := range s.steps {
		if st.incident != "" {
			fmt.Fprintf(&b, "; %s", st.incident)
		}
	}
	return b.String()
}
