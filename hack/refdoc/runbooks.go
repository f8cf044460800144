package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"sigs.k8s.io/yaml"
)

// runbookURL is the prefix of all runbook_url annotations; the name of the alert in lower case follows.
const runbookURL = "https://github.com/csi-sidecars/external-provisioner/blob/main/docs/runbooks.md#"

const runbooksIntroduction = "What to do when an alert fires.\n" +
	"The [rules](../deploy/monitoring/csi-provisioner.rules.yaml) have the expressions.\n" +
	"The commands need [the kubectl plugin](install.md#install-only-the-plugin).\n" +
	"\n" +
	"Route the severity `info` too if you want to receive `CSIProvisionerUnansweredCreates`, " +
	"or `CSIProvisionerVolumesMayRemain`, which has the reasons `retained` and `no_secret`.\n" +
	"If you route reports by their reason, include `shared`, which replaces `kept`, `failed`, `expired`, `unrecorded` " +
	"and `unattended` for a directory that a later PVC can get.\n" +
	"Group `CSIProvisionerVolumesReported` and `CSIProvisionerRequestReplaced` by `alertname`, " +
	"because there is [one alert for each volume](reference/metrics.md#reported-volumes).\n"

// printedRunbooks has the first alert of each runbook, by the runbook's text.
type printedRunbooks map[string]string

// textOrLink returns a runbook that is new, and notes its alert. Otherwise it returns a link to the earlier one.
func (p printedRunbooks) textOrLink(alert, runbook string) string {
	if first, repeated := p[runbook]; repeated {
		return fmt.Sprintf("Follow the runbook of [%s](#%s).", first, strings.ToLower(first))
	}
	p[runbook] = alert
	return runbook
}

// runbooksPage returns the page with one heading for each alert. An alert with the same runbook as
// an earlier one links to it. A runbook_url that does not refer to the heading of its alert is an
// error.
func runbooksPage(root string) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, "deploy", "monitoring", "csi-provisioner.rules.yaml"))
	if err != nil {
		return "", err
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, For          string
				Labels, Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		return "", err
	}
	var b strings.Builder
	b.WriteString("# Runbooks\n\n" + generated + runbooksIntroduction)
	printed := printedRunbooks{}
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			if rule.Alert == "" {
				continue
			}
			if want := runbookURL + strings.ToLower(rule.Alert); rule.Annotations["runbook_url"] != want {
				return "", fmt.Errorf("the runbook_url of %s is %q, want %q", rule.Alert, rule.Annotations["runbook_url"], want)
			}
			after := ""
			if rule.For != "" {
				after = ", after " + rule.For
			}

			runbook := printed.textOrLink(rule.Alert, linkPages(rule.Annotations["runbook"]))
			fmt.Fprintf(&b, "\n## %s\n\n%s Severity: %s%s.\n\n%s\n",
				rule.Alert, rule.Annotations["summary"], rule.Labels["severity"], after, runbook)
		}
	}
	return b.String(), nil
}

var pagePath = regexp.MustCompile(`\bdocs/([a-z/-]+\.md(?:#[\w-]+)?)`)

// linkPages turns the paths of pages, which an alert can only print as text, into links.
func linkPages(runbook string) string { return pagePath.ReplaceAllString(runbook, "[$0]($1)") }
