package audit

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// auditNotes returns what the report does not prove.
func auditNotes(r *Report, listsPublished bool) []string {
	var notes []string
	if len(r.Unaccounted) > 0 {
		notes = append(notes,
			"No PersistentVolume does not mean unused: a backend may serve several clusters, and a driver may list boot "+
				"disks and inline volumes of pods. Find the owner of a volume in the storage system. If nobody needs it, "+
				"delete it there unless a PersistentVolume has it, in this or another cluster.",
			"A volume that is being provisioned is listed before its PersistentVolume exists: run the audit again.")
		if !listsPublished {
			notes = append(notes,
				"Whether these volumes are attached is unknown: the driver lacks LIST_VOLUMES_PUBLISHED_NODES.")
		}
	}
	if len(r.Missing) > 0 {
		notes = append(notes, "Not listed does not mean lost: some drivers list only attached volumes. "+
			"Deleting such a PersistentVolume or its claim may delete its data.")
	}
	if len(r.Missing) > 0 && len(r.Unaccounted) > 0 {
		notes = append(notes,
			"Both lists may show the same volumes under different IDs, as after a migration from an in-tree plugin.")
	}
	return append(notes,
		"The audit cannot prove that no volume is leaked: some drivers list only volumes that are attached or have a PersistentVolume.",
		"Nothing was changed.")
}

// auditAnswer is the JSON output. Its names are API.
type auditAnswer struct {
	Version int `json:"version"`
	*Report
	Notes []string `json:"notes"`
}

// WriteTable implements query.Answer.
func (a auditAnswer) WriteTable(w io.Writer, _ bool) {
	fmt.Fprintf(w, "driver %s: %d volumes, %d PersistentVolumes, %d unbound claims\n",
		a.Driver, a.Volumes, a.PersistentVolumes, a.UnboundClaims)
	if len(a.InUse) > 0 {
		fmt.Fprintf(w, "\nVolumes in use, although no PersistentVolume has their ID: %d\n", len(a.InUse))
		fmt.Fprintln(w, "  VOLUME ID\tCAPACITY\tPUBLISHED TO\tPROBABLE PERSISTENTVOLUME")
	}
	for _, v := range a.InUse {
		nodes := strings.Join(v.PublishedNodes, ",")
		fmt.Fprintf(w, "  %s\t%s\t%s\t%s\n", v.ID, size(v.CapacityBytes), query.OrNone(nodes), query.OrNone(v.Resembles))
	}
	others := slices.DeleteFunc(slices.Clone(a.Unaccounted), func(v Volume) bool { return v.InUse })
	fmt.Fprintf(w, "\nVolumes without a PersistentVolume: %d\n", len(others))
	if len(others) > 0 {
		fmt.Fprintln(w, "  VOLUME ID\tCAPACITY\tUNBOUND CLAIM")
	}
	for _, v := range others {
		fmt.Fprintf(w, "  %s\t%s\t%s\n", v.ID, size(v.CapacityBytes), query.OrNone(v.Claim))
	}
	fmt.Fprintf(w, "\nPersistentVolumes whose volume the driver does not list: %d\n", len(a.Missing))
	if len(a.Missing) > 0 {
		fmt.Fprintln(w, "  NAME\tPHASE\tDELETING\tCLAIM\tVOLUME ID")
	}
	for _, pv := range a.Missing {
		fmt.Fprintf(w, "  %s\t%s\t%t\t%s\t%s\n", pv.Name, pv.Phase, pv.Deleting, query.OrNone(pv.Claim), pv.VolumeID)
	}
	fmt.Fprintln(w)
	for _, note := range a.Notes {
		query.WriteWrapped(w, "", note)
	}
}

func size(bytes int64) string {
	if bytes == 0 {
		return "unknown"
	}
	return resource.NewQuantity(bytes, resource.BinarySI).String()
}
