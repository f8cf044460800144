package check

// This file tells the user whether data is protected: what deleting a PVC does to its volume, and
// which retention settings are incorrect. These checks never change a verdict.

import (
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
)

// checkRetention adds all checks about retention. It returns a table row for each of the driver's
// classes, with the class's name and what deleting a new PVC does.
func (r *Report) checkRetention(settings Settings, facts ClusterFacts) [][]string {
	deleteDelay := settings.knownDeleteDelay(facts)
	rows := r.describeDeletion(settings, facts, deleteDelay)
	r.checkRetentionSettings(settings, facts, deleteDelay)
	return rows
}

// describeDeletion adds a check for each class that says what deleting a new PVC does, and returns
// the same information as table rows. deleteDelay is --delete-delay, or nil if that is unknown.
func (r *Report) describeDeletion(settings Settings, facts ClusterFacts, deleteDelay *time.Duration) [][]string {
	// Whether csi-provisioner is confirmed is left to addEnforcementCaveat, which has its own proof
	// inside the sidecar's container.
	serving := retention.Serving{DelayFlag: deleteDelay}
	if settings.leadershipInAnyNamespace(facts).RunsOriginal(settings.deployed) {
		serving.Program = retention.ExternalProvisioner
	}

	var rows [][]string
	var protectedClasses []string
	for _, class := range classesOf(settings.Driver, facts.Classes) {
		outcome := retention.OfClass(&class, serving)
		if outcome.NeedsOurs() {
			// The class has a delete delay or rebinds, which only csi-provisioner implements.
			protectedClasses = append(protectedClasses, class.Name)
		}

		r.Add(OK, "Deletion", "StorageClass %s: when a new PVC is deleted, its volume is %s", class.Name, outcome.Text)
		rows = append(rows, []string{class.Name, outcome.Text})
	}

	// If external-provisioner runs, the rows already say what it does, so they need no caveat.
	if len(rows) > 0 && !serving.IsOriginal() {
		r.addEnforcementCaveat(settings, facts, protectedClasses)
	}
	return rows
}

// addEnforcementCaveat adds a check if the running sidecar might not do what describeDeletion has
// said. protectedClasses are the classes that rely on csi-provisioner to keep or rebind volumes.
func (r *Report) addEnforcementCaveat(settings Settings, facts ClusterFacts, protectedClasses []string) {
	// If no class relies on csi-provisioner, the caveat is harmless and counts as passed.
	result := OK
	prefix := ""
	if len(protectedClasses) > 0 {
		result = Unknown
		prefix = "for StorageClass " + strings.Join(protectedClasses, ", ") + ", "
	}

	switch {
	case !settings.isKnownToServe(facts, r.Works):
		r.Add(result, "Deletion", "%s%s", prefix, retention.NoPromise)
	case settings.deleteDelayOverridden:
		r.Add(result, "Deletion",
			"%sthis might not be enforced: --delete-delay comes from this command, not from the running sidecar", prefix)
	}
}

// checkRetentionSettings warns of incorrect retention settings on the driver's classes and PVCs.
func (r *Report) checkRetentionSettings(settings Settings, facts ClusterFacts, deleteDelay *time.Duration) {
	const checkType = "Settings"

	for _, class := range classesOf(settings.Driver, facts.Classes) {
		for _, mistake := range retention.ClassMistakes(&class, deleteDelay) {
			r.Add(Warning, checkType, "StorageClass %s: %s", class.Name, mistake)
		}
	}

	onClaims := facts.claimMistakes
	for _, message := range onClaims.messages {
		r.Add(Warning, checkType, "%s", message)
	}
	if onClaims.omitted > 0 {
		r.Add(Warning, checkType, "more incorrect settings on PVCs, not shown: %d", onClaims.omitted)
	}
	if onClaims.err != nil {
		r.Add(Unknown, checkType, "the settings on PVCs were not checked: %v", onClaims.err)
	}
}

// knownDeleteDelay returns the --delete-delay that the user is trying out, or else the one that is
// in force. It returns nil if the delay is unknown.
func (s Settings) knownDeleteDelay(facts ClusterFacts) *time.Duration {
	if s.deleteDelayOverridden {
		return &s.deleteDelay
	}

	leadership := s.leadershipInAnyNamespace(facts)
	if s.deployed == nil {
		return leadership.DeleteDelay(s.callerOptions)
	}
	return leadership.DeleteDelay(nil, s.deployed)
}

// isKnownToServe reports whether csi-provisioner is known to serve the driver with these settings.
// works is the Report's verdict on whether the sidecar works.
func (s Settings) isKnownToServe(facts ClusterFacts, works Answer) bool {
	if s.deployed != nil {
		return s.leadershipInAnyNamespace(facts).RunsOurs(s.deployed)
	}
	if !s.inSidecarContainer || works.Verdict == No {
		return false
	}

	// The sidecar in this container is csi-provisioner, but it may be on standby, or may be working
	// at the same time as external-provisioner.
	leadership := s.leadership(facts)
	lacksLeader := s.LeaderElection && leadership.Holder == ""
	runsExternalProvisioner := leadership.RunsOriginal() || facts.clusterLeaders.leader.RunsOriginal()
	return !lacksLeader && !runsExternalProvisioner
}
