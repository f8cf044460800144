package explain

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file converts an Explanation to the report that the command prints. The JSON names are API,
// and docs/reference/explain.md explains them. table.go prints the same report as text.

// reportJSON is the report about one object.
type reportJSON struct {
	Version int          `json:"version"`
	Object  reportObject `json:"object"`
	Driver  reportDriver `json:"driver"`
	// Node is the node for which the checks ran. It is empty without --node-deployment.
	Node   string `json:"node,omitempty"`
	Answer Answer `json:"answer"`
	Status Status `json:"status"`
	// StatusCause is the most specific reason for Status.
	StatusCause string `json:"statusCause,omitempty"`
	// Summary is a sentence with the object, its status and the cause.
	Summary string `json:"summary"`
	// Cause is the cause of the first failed check.
	Cause       string         `json:"cause,omitempty"`
	Checks      []reportCheck  `json:"checks"`
	LastFailure *waits.Failure `json:"lastFailure,omitempty"`
	// Call is the planned request, or nil if there is none. It stays set if a missing Secret or a
	// disconnected driver prevents the call.
	Call *reportCall `json:"call,omitempty"`
	// PersistentVolume is the one that would be created for a claim.
	PersistentVolume *reportPV `json:"persistentVolume,omitempty"`
	// Finalizers are the changes of finalizers that come before the call.
	Finalizers []reportFinalizer `json:"finalizers,omitempty"`
	Notes      []string          `json:"notes,omitempty"`
	// Undo has the kubectl commands that bring the data of a released volume back.
	Undo []query.CommandLine `json:"undo,omitempty"`
	// Undelete is the plugin's command that does the same as Undo, with safety checks.
	Undelete query.CommandLine `json:"undelete,omitempty"`
	// OnDeletion is what happens to the volume of a bound claim when the claim is deleted.
	OnDeletion *retention.Fate `json:"onDeletion,omitempty"`

	// shortNotes are the Notes that the table shows even without -o wide.
	shortNotes []string
	// displayStatus is the status as texts and tables show it. It can be milder than Status.
	displayStatus Status
	// now is the time from which the table computes the age of LastFailure.
	now time.Time
	// hidesLastFailure means that the table leaves LastFailure out.
	hidesLastFailure bool
	// needsWholeCause means that the table of --all-namespaces must not shorten StatusCause.
	needsWholeCause bool
}

// reportObject identifies a Kubernetes object.
type reportObject struct {
	Kind      string    `json:"kind"`
	Namespace string    `json:"namespace,omitempty"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid,omitempty"`
}

// String returns the kind and name of the object. It calls every namespaced object a PVC.
func (o reportObject) String() string {
	if o.Namespace == "" {
		return o.Kind + " " + o.Name
	}
	return "PVC " + o.Namespace + "/" + o.Name
}

// reportDriver is the CSI driver for which the checks ran.
type reportDriver struct {
	Name         string   `json:"name"`
	Capabilities []string `json:"capabilities"`
}

// reportCheck is a Check with JSON names.
type reportCheck struct {
	Stage  string `json:"stage"`
	Type   string `json:"type"`
	Name   string `json:"name"`
	Result Result `json:"result"`
	Cause  string `json:"cause,omitempty"`
}

// reportCall is the CSI call that the sidecar would make.
type reportCall struct {
	Method  string          `json:"method"`
	Request json.RawMessage `json:"request"`
	// Secret has the values for the secrets field of the request, which Request omits.
	Secret *corev1.SecretReference `json:"secret,omitempty"`
}

// reportPV is the PersistentVolume that the sidecar would create.
type reportPV struct {
	Name string `json:"name"`
	// Secrets are the Secrets that it would refer to, by their use.
	Secrets map[string]*corev1.SecretReference `json:"secrets,omitempty"`
}

// reportFinalizer is a finalizer that the sidecar would add to an object or remove from it.
type reportFinalizer struct {
	Action    string       `json:"action"`
	Object    reportObject `json:"object"`
	Finalizer string       `json:"finalizer"`
}

// finalizerActions has the values of reportFinalizer.Action. An unchanged finalizer has none.
var finalizerActions = map[volume.FinalizerChange]string{
	volume.AddFinalizer:    "add",
	volume.RemoveFinalizer: "remove",
}

// newReport returns a report with the fields that all objects of a driver share. node is empty
// without --node-deployment.
func newReport(identity driver.Identity, node string) reportJSON {
	return reportJSON{
		Version: query.ReportVersion,
		Driver:  reportDriver{Name: identity.Name, Capabilities: query.CapabilityNames(identity)},
		Node:    node,
	}
}

// withClaim returns a copy of the report that is filled in with the explanation of a claim.
func (r reportJSON) withClaim(expl *ClaimExplanation) (reportJSON, error) {
	r.Object = reportObject{
		Kind:      wellknown.KindClaim,
		Namespace: expl.Claim.Namespace,
		Name:      expl.Claim.Name,
		UID:       expl.Claim.UID,
	}
	r.setExplanation(expl.Explanation)
	r.OnDeletion = expl.onDeletion

	plan := expl.Plan
	if plan == nil {
		return r, nil
	}

	r.PersistentVolume = &reportPV{Name: plan.Request.GetName(), Secrets: pvSecrets(plan.Secrets)}
	if expl.needsSourceFinalizer() {
		r.Finalizers = append(r.Finalizers, reportFinalizer{
			Action: finalizerActions[volume.AddFinalizer],
			Object: reportObject{
				Kind:      plan.Source.KindName,
				Namespace: plan.Source.Namespace,
				Name:      plan.Source.Name,
			},
			Finalizer: expl.SourceFinalizer,
		})
	}

	request, err := operations.MarshalRequest(plan.Request)
	r.Call = &reportCall{Method: "CreateVolume", Request: request, Secret: plan.Secrets.Provisioner}
	return r, err
}

// withVolume returns a copy of the report that is filled in with the explanation of a
// PersistentVolume.
func (r reportJSON) withVolume(expl *VolumeExplanation) (reportJSON, error) {
	r.Object = reportObject{Kind: "PersistentVolume", Name: expl.PV.Name, UID: expl.PV.UID}
	r.setExplanation(expl.Explanation)

	r.Undelete = query.CommandLineOf(expl.undeleteCommand)
	for _, undoCommand := range expl.undoCommands {
		r.Undo = append(r.Undo, query.CommandLineOf(undoCommand))
	}

	if action, isChanged := finalizerActions[expl.Finalizer]; isChanged {
		r.Finalizers = append(r.Finalizers, reportFinalizer{
			Action:    action,
			Object:    r.Object,
			Finalizer: wellknown.FinalizerPV,
		})
	}
	if expl.Request == nil {
		return r, nil
	}

	request, err := json.Marshal(map[string]string{"volumeId": expl.Request.GetVolumeId()})
	r.Call = &reportCall{Method: "DeleteVolume", Request: request, Secret: expl.Secret}
	return r, err
}

// setExplanation sets the fields that claims and PersistentVolumes have in common. r.Object must be
// set.
func (r *reportJSON) setExplanation(expl Explanation) {
	r.Answer = expl.Answer
	r.Status = expl.Status
	r.StatusCause = expl.Cause
	r.LastFailure = expl.LastFailure
	r.Notes = expl.Notes

	r.Checks = make([]reportCheck, 0, len(expl.Checks))
	for _, check := range expl.Checks {
		r.Checks = append(r.Checks, reportCheck(check))
		if check.Result == CheckFailed && r.Cause == "" {
			r.Cause = check.Cause
		}
	}

	r.shortNotes = expl.shortNotes
	r.now = expl.clock.Now()
	r.hidesLastFailure = expl.isFailureMisleading || expl.isBoundWithProblem
	r.needsWholeCause = expl.hasNearMiss || expl.wait.NeedsWholeCause()
	r.displayStatus = expl.Status
	if expl.needsNoAttentionYet {
		// Scripts rely on the status "blocked" for such a wait, but people would look for a fault.
		r.displayStatus = StatusWaiting
	}

	switch {
	case expl.isBoundWithProblem:
		r.Summary = fmt.Sprintf("%s is bound, but %s", r.Object, expl.Cause)
		if expl.wait.Detail != "" {
			r.Summary += "; " + expl.wait.Detail
		}
	case expl.hasNearMiss:
		r.Summary = fmt.Sprintf("%s is not bound: %s", r.Object, expl.Cause)
	default:
		r.Summary = r.summary()
	}
}

// summary returns the status and its cause as a sentence.
func (r *reportJSON) summary() string {
	switch r.Status {
	case StatusIdle:
		return fmt.Sprintf("%s is not waiting for anything: %s", r.Object, r.StatusCause)
	case StatusBlocked, StatusFailing, StatusWaiting:
		return fmt.Sprintf("%s is %s: %s", r.Object, r.displayStatus, r.StatusCause)
	case StatusInProgress:
		return fmt.Sprintf("%s is in progress: the sidecar of driver %s is active, and no failure is recorded.",
			r.Object, r.Driver.Name)
	case StatusUnknown:
		// This case is handled below.
	}
	return fmt.Sprintf("%s is waiting, and the cause is unknown: %s", r.Object, r.StatusCause)
}

// pvSecrets returns the Secrets that the PersistentVolume will refer to, by their use.
func pvSecrets(refs volume.SecretRefs) map[string]*corev1.SecretReference {
	byUse := map[string]*corev1.SecretReference{
		"controllerPublish": refs.ControllerPublish,
		"nodeStage":         refs.NodeStage,
		"nodePublish":       refs.NodePublish,
		"controllerExpand":  refs.ControllerExpand,
		"nodeExpand":        refs.NodeExpand,
		"controllerModify":  refs.ControllerModify,
		"deletion":          refs.Provisioner,
	}
	maps.DeleteFunc(byUse, func(_ string, ref *corev1.SecretReference) bool { return ref == nil })
	return byUse
}
