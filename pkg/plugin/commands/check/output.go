package check

import (
	"cmp"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
)

// checkAnswer is the output of the command check. Scripts rely on its JSON names, so they must not
// change. The unexported fields are only for the table.
type checkAnswer struct {
	// Version is the version of the JSON format.
	Version int `json:"version"`
	Report
	// Serving answers whether csi-provisioner serves the driver now. It is nil without --serving.
	Serving *Answer `json:"serving,omitempty"`

	// printRightsCommand is the command line that prints the missing permissions as manifests. It
	// is zero if that command would print none of them.
	printRightsCommand hint.Line
	// deletionRows has a row for each StorageClass: its name, and what deleting a new PVC does.
	deletionRows [][]string
	// inSidecarContainer means that the command runs in the container of the sidecar.
	inSidecarContainer bool
}

// WriteTable implements query.Answer. Only the wide table lists the checks that passed.
func (a checkAnswer) WriteTable(page *query.Page, wide bool) {
	var checkRows [][]string
	for _, check := range a.Checks {
		if wide || check.Result != OK {
			checkRows = append(checkRows, []string{string(check.Result), check.Type, check.Message})
		}
	}

	if hidden := len(a.Checks) - len(checkRows); hidden > 0 {
		driver := cmp.Or(a.Driver, "unknown")
		page.Textf("Driver %s: %d of %d checks passed (see -o wide).", driver, hidden, len(a.Checks))
		page.Blank()
	}
	// The wide table has the content of deletionRows among its checks.
	if !wide && len(a.deletionRows) > 0 {
		page.Table("", []string{"STORAGECLASS", retention.ClassColumn}, a.deletionRows)
		page.Blank()
	}
	if len(checkRows) > 0 {
		page.Table("", []string{"RESULT", "CHECK", "MESSAGE"}, checkRows)
		page.Blank()
	}

	a.writeVerdicts(page)
	a.writeNextSteps(page)
}

func (a checkAnswer) writeVerdicts(page *query.Page) {
	rows := [][]string{
		{"Is it set up to work?", a.Works.String()},
		{"Will it be crash-safe?", a.CrashSafe.String()},
	}
	if a.Serving != nil {
		rows = append(rows, []string{"Does csi-provisioner serve now?", a.Serving.String()})
	}
	page.Columns("", rows)
}

// writeNextSteps suggests the commands that the user may want to run next.
func (a checkAnswer) writeNextSteps(page *query.Page) {
	if !a.printRightsCommand.IsZero() {
		page.Textf("To print the missing RBAC permissions as manifests, run %s", hint.Command(a.printRightsCommand))
	}

	if a.inSidecarContainer {
		// In a large cluster, status needs more memory than the sidecar's container has.
		page.Textf("If PVCs are stuck, run the kubectl plugin's status command on your workstation.")
	} else {
		page.Textf("If PVCs are stuck, run %s", hint.Plugin("status"))
	}
}
