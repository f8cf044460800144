package preflight

import (
	"cmp"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
)

// checkAnswer is the JSON output. Its names are API.
type checkAnswer struct {
	Version int `json:"version"`
	Report
	// Serving answers whether this program serves the driver now; nil without --serving.
	Serving *Answer `json:"serving,omitempty"`

	// printRights is the command that prints the missing permissions, or empty if it would print none.
	printRights string
	// fates has a row for each StorageClass: its name, and what deleting a new PVC does.
	fates [][]string
	// besideSidecar is set if the command runs in the container of the sidecar.
	besideSidecar bool
}

// WriteTable implements query.Answer. Only the wide table lists the checks that passed.
func (a checkAnswer) WriteTable(p *query.Page, wide bool) {
	var rows [][]string
	for _, check := range a.Checks {
		if wide || check.Result != OK {
			rows = append(rows, []string{string(check.Result), check.Type, check.Message})
		}
	}
	if passed := len(a.Checks) - len(rows); passed > 0 {
		p.Textf("Driver %s: %d of %d checks passed (see -o wide).", cmp.Or(a.Driver, "unknown"), passed, len(a.Checks))
		p.Blank()
	}
	if !wide && len(a.fates) > 0 {
		p.Table("", []string{"STORAGECLASS", retention.ClassColumn}, a.fates)
		p.Blank()
	}
	if len(rows) > 0 {
		p.Table("", []string{"RESULT", "CHECK", "MESSAGE"}, rows)
		p.Blank()
	}
	answers := [][]string{{"Is it set up to work?", a.Works.String()}, {"Will it be crash-safe?", a.CrashSafe.String()}}
	if a.Serving != nil {
		answers = append(answers, []string{"Does csi-provisioner serve now?", a.Serving.String()})
	}
	p.Columns("", answers)
	if a.printRights != "" {
		p.Textf("To print the missing RBAC permissions as manifests, run %s", hint.Command(a.printRights))
	}
	if a.besideSidecar { // In a large cluster, status needs more memory than the sidecar's container has.
		p.Textf("If PVCs are stuck, run the kubectl plugin's status command on your workstation.")
		return
	}
	p.Textf("If PVCs are stuck, run %s", hint.Plugin("status"))
}
