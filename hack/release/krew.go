package main

import (
	"bytes"
	"text/template"

	"golang.org/x/mod/semver"
)

// krew links the binary as kubectl-csi_provisioner.
var krewTemplate = template.Must(template.New(krewFile).Parse(`apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: csi-provisioner
spec:
  version: {{.Version}}
  homepage: {{.Homepage}}
  shortDescription: Diagnose the provisioning of CSI volumes
  description: |
    Explains why a PersistentVolumeClaim is pending, checks an installation
    of csi-provisioner, and lists its operations in flight.
  platforms:
{{- range .Downloads}}
  - selector:
      matchLabels:
        os: {{.OS}}
        arch: {{.Arch}}
    uri: {{.URI}}
    sha256: "{{.SHA256}}"
    bin: {{.Bin}}
{{- end}}
`))

type krewPlugin struct {
	Version   string
	Homepage  string
	Downloads []krewDownload
}

type krewDownload struct {
	OS     string
	Arch   string
	URI    string
	SHA256 string
	Bin    string
}

// krewManifest returns the manifest with which krew installs the archives as a kubectl plugin.
func (r *release) krewManifest(platforms []platform, all assets) ([]byte, error) {
	plugin := krewPlugin{Version: r.version, Homepage: r.repository}
	if semver.Canonical(r.version) != r.version { // Without a tag the version is a hash, which krew refuses.
		plugin.Version = "v0.0.0-g" + r.revision[:12]
	}
	for _, p := range platforms {
		if p.arch == "s390x" { // krew's validator does not know it, and would refuse the whole manifest.
			continue
		}
		archive := r.archiveName(p)
		plugin.Downloads = append(plugin.Downloads, krewDownload{
			OS:     p.os,
			Arch:   p.arch,
			URI:    r.repository + "/releases/download/" + r.version + "/" + archive,
			SHA256: all.sum(archive),
			Bin:    p.executable(),
		})
	}
	var b bytes.Buffer
	err := krewTemplate.Execute(&b, plugin)
	return b.Bytes(), err
}
