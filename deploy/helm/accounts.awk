# Reads the lines of facts.tmpl for the settings and for the swapped manifests. Prints each service account that a
# sidecar runs as.

$1 == "setting" && $2 == "image" { image = $3 }
$1 == "account" { account = $2 }
$1 == "container" && $3 == image && !seen[account]++ { print account }
