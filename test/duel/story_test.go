package duel

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// spacing is the deadline of CreateVolume, and so the unit of the sidecar's waits.
const spacing = time.Second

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
	claimOvertaken   incident = "the first claim is created again, and its old volume must go while the new one is in the making"
	serverRenamed    incident = "the class gets the server's other name, and the first claim is created again"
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
	random := rand.New(rand.NewPCG(seed, 418))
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
		if b.needsDelay() { // The administrator ends a long delay, and with it the protection.
			o.delay = shortDelay
		}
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
	if s.backend.hasSecondName() {
		later = append(later, slices.Repeat([]incident{serverRenamed}, 10)...)
	}
	// A driver that cuts names may give the new claim the handle of the old one.
	if deletesAtOnce := !s.retain && s.delay == 0; deletesAtOnce && !s.backend.sharesDirectories() && s.backend.habits.NameLength == 0 {
		later = append(later, claimOvertaken)
		if s.backend.onlyLooksShared() {
			later = append(later, slices.Repeat([]incident{claimOvertaken}, 6)...)
		}
	}
	if s.backend.needsSecret() {
		later = append(later, secretDeleted, secretDeleted, secretDeleted, secretDeleted)
	}
	if s.delay > 0 {
		later = append(later, claimDeleted)
	}
	if s.delay > 0 && !s.backend.needsDelay() {
		later = append(later, delayDropped, delayDropped)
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
