package explain

import (
	"encoding/json"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The JSON output. Its names are API; docs/reference/commands.md explains them.
type (
	reportJSON struct {
		Version          int                 `json:"version"`
		Object           reportObject        `json:"object"`
		Driver           reportDriver        `json:"driver"`
		Node             string              `json:"node,omitempty"`
		Answer           Answer              `json:"answer"`
		Status           Status              `json:"status"`
		StatusCause      string              `json:"statusCause,omitempty"`
		Summary          string              `json:"summary"`
		Cause            string              `json:"cause,omitempty"`
		Checks           []reportCheck       `json:"checks"`
		LastFailure      *waits.Failure      `json:"lastFailure,omitempty"`
		Call             *reportCall         `json:"call,omitempty"`
		PersistentVolume *reportPV           `json:"persistentVolume,omitempty"`
		Finalizers       []reportFinalizer   `json:"finalizers,omitempty"`
		Notes            []string            `json:"notes,omitempty"`
		Undo             []query.CommandLine `json:"undo,omitempty"`
		Undelete         query.CommandLine   `json:"undelete,omitempty"`
		OnDeletion       *retention.Fate     `json:"onDeletion,omitempty"`

		told []string // the notes of the short table
		word Status   // the status in texts
		now  time.Time
		// hidesFailure leaves LastFailure out of the table. With needsWholeCause, the cause is never shortened.
		hidesFailure, needsWholeCause bool
	}
	reportObject struct {
		Kind      string    `json:"kind"`
		Namespace string    `json:"namespace,omitempty"`
		Name      string    `json:"name"`
		UID       types.UID `json:"uid,omitempty"`
	}
	reportDriver struct {
		Name         string   `json:"name"`
		Capabilities []string `json:"capabilities"`
	}
	reportCheck struct {
		Stage  string `json:"stage"`
		Type   string `json:"type"`
		Name   string `json:"name"`
		Result Result `json:"result"`
		Cause  string `json:"cause,omitempty"`
	}
	reportCall struct {
		Method  string          `json:"method"`
		Request json.RawMessage `json:"request"`
		// Secret has the values for the secrets field of the request, which Request omits.
		Secret *corev1.SecretReference `json:"secret,omitempty"`
	}
	reportPV struct {
		Name    string                             `json:"name"`
		Secrets map[string]*corev1.SecretReference `json:"secrets,omitempty"`
	}
	reportFinalizer struct {
		Action    string       `json:"action"`
		Object    reportObject `json:"object"`
		Finalizer string       `json:"finalizer"`
	}
)

// newReport returns the fields that all objects of a driver share. node is empty in central mode.
func newReport(id driver.Identity, node string) reportJSON {
	return reportJSON{Version: query.ReportVersion, Driver: reportDriver{Name: id.Name, Capabilities: query.CapabilityNames(id)}, Node: node}
}

// withClaim returns the report about a claim.
func (j reportJSON) withClaim(e *ClaimExplanation) (_ reportJSON, err error) {
	j.Object = reportObject{Kind: wellknown.KindClaim, Namespace: e.Claim.Namespace, Name: e.Claim.Name, UID: e.Claim.UID}
	j.setExplanation(e.Explanation)
	j.OnDeletion = e.fate
	if e.Plan == nil {
		return j, nil
	}
	j.PersistentVolume = &reportPV{Name: e.Plan.Request.GetName(), Secrets: pvSecrets(e.Plan.Secrets)}
	if ref := e.Plan.Source; e.SourceFinalizer != "" && !e.SourceProtected {
		j.Finalizers = append(j.Finalizers, reportFinalizer{
			Action: "add", Object: reportObject{Kind: ref.KindName, Namespace: ref.Namespace, Name: ref.Name},
			Finalizer: e.SourceFinalizer,
		})
	}
	j.Call = &reportCall{Method: "CreateVolume", Secret: e.Plan.Secrets.Provisioner}
	j.Call.Request, err = operations.MarshalRequest(e.Plan.Request)
	return j, err
}

// withVolume returns the report about a PersistentVolume.
func (j reportJSON) withVolume(e *VolumeExplanation) (_ reportJSON, err error) {
	j.Object = reportObject{Kind: "PersistentVolume", Name: e.PV.Name, UID: e.PV.UID}
	j.setExplanation(e.Explanation)
	j.Undelete = query.CommandLine(e.undelete)
	for _, command := range e.undo {
		j.Undo = append(j.Undo, query.CommandLine(command))
	}
	action := map[volume.FinalizerChange]string{volume.AddFinalizer: "add", volume.RemoveFinalizer: "remove"}[e.Finalizer]
	if action != "" {
		j.Finalizers = append(j.Finalizers, reportFinalizer{
			Action: action, Object: j.Object, Finalizer: wellknown.FinalizerPV,
		})
	}
	if e.Request != nil {
		j.Call = &reportCall{Method: "DeleteVolume", Secret: e.Secret}
		j.Call.Request, err = json.Marshal(map[string]string{"volumeId": e.Request.GetVolumeId()})
	}
	return j, err
}

// setExplanation sets the fields that all explanations have. Object must be set.
func (j *reportJSON) setExplanation(e Explanation) {
	j.Answer, j.Notes, j.told = e.Answer, e.Notes, e.told
	j.Status, j.StatusCause, j.word = e.Status, e.Cause, e.Status
	if e.patient { // Scripts know such a wait as blocked, but people would look for a fault.
		j.word = StatusWaiting
	}
	j.hidesFailure = e.hidesFailure || e.boundBut
	j.needsWholeCause = e.hasNearMiss || waits.NeedsWholeCause(e.wait.Reason)
	switch {
	case e.boundBut:
		j.Summary = fmt.Sprintf("%s is bound, but %s", j.Object, e.Cause)
		if e.wait.Detail != "" {
			j.Summary += "; " + e.wait.Detail
		}
	case e.hasNearMiss:
		j.Summary = fmt.Sprintf("%s is not bound: %s", j.Object, e.Cause)
	default:
		j.Summary = j.summary()
	}
	j.Checks = make([]reportCheck, 0, len(e.Checks))
	for _, check := range e.Checks {
		j.Checks = append(j.Checks, reportCheck(check))
		if check.Result == CheckFailed && j.Cause == "" {
			j.Cause = check.Cause
		}
	}
	j.LastFailure, j.now = (*waits.Failure)(e.LastFailure), e.clock.Now()
}

// summary returns the status and its cause as a sentence.
func (j *reportJSON) summary() string {
	switch j.Status {
	case StatusIdle:
		return fmt.Sprintf("%s is not waiting for anything: %s", j.Object, j.StatusCause)
	case StatusBlocked, StatusFailing, StatusWaiting:
		return fmt.Sprintf("%s is %s: %s", j.Object, j.word, j.StatusCause)
	case StatusInProgress:
		return fmt.Sprintf("%s is in progress: the sidecar of driver %s is active, and no failure is recorded.",
			j.Object, j.Driver.Name)
	case StatusUnknown:
	}
	return fmt.Sprintf("%s is waiting, and the cause is unknown: %s", j.Object, j.StatusCause)
}

// String returns kind and name of the object.
func (o reportObject) String() string {
	if o.Namespace == "" {
		return o.Kind + " " + o.Name
	}
	return "PVC " + o.Namespace + "/" + o.Name
}

// pvSecrets returns the secrets that the PersistentVolume will refer to, by their use.
func pvSecrets(refs volume.SecretRefs) map[string]*corev1.SecretReference {
	all := map[string]*corev1.SecretReference{
		"controllerPublish": refs.ControllerPublish, "nodeStage": refs.NodeStage, "nodePublish": refs.NodePublish,
		"controllerExpand": refs.ControllerExpand, "nodeExpand": refs.NodeExpand, "controllerModify": refs.ControllerModify,
		"deletion": refs.Provisioner,
	}
	maps.DeleteFunc(all, func(_ string, ref *corev1.SecretReference) bool { return ref == nil })
	return all
}
