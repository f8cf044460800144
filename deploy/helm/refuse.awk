# Reads the lines of facts.tmpl for the settings, and for the manifests before and after the swap. Prints why the swap
# would break the driver, and then exits with 1. A container is named "Kind/workload container".

BEGIN {
	endpointFlag = "--?(http-endpoint|metrics-address)"
	localHost = "(0\\.0\\.0\\.0|127\\.0\\.0\\.1|localhost|\\[::1?\\]|\\$\\([A-Za-z_]+\\))"
}

function refuse(why) { print why; refused = 1 }

# Whether an argument or a variable, given the argument before it, makes a program listen on the port.
function listens(before, word) {
	return word ~ ("(^|=)" localHost "?:" port "$") || tolower(before "=" word) ~ ("port=" port "$")
}

# Whether an argument or a variable of a container has a local address with this port, which may itself be a variable.
function mentions(c, number) {
	gsub(/[^A-Za-z0-9_]/, ".", number)
	return words[c] ~ (localHost ":" number "([^0-9]|$)")
}

# The text of a line whose second and last field is quoted.
function quoted() { return substr($0, length($1) + 3, length($0) - length($1) - 3) }

$1 == "setting" { setting[$2] = $3; port = setting["port"] }
$1 == "object" { missing[substr($0, length($1) + 2)] += swapped ? -1 : 1 }
$1 == "workload" { workload = $2; stopsFirst[workload] = workload !~ /^Deployment/ }
$1 == "account" { account[workload] = $2 }
$1 == "namespace" { namespaceOf[workload] = $2 }
$1 == "strategy" { stopsFirst[workload] = $2 == "Recreate" }
$1 == "hostNetwork" { hostNetwork[workload] = 1 }
$1 == "container" { container = workload " " $2; owner[container] = workload; word = "" }
$1 == "container" && !swapped { image[container] = $3 }
$1 == "container" && swapped && $3 == setting["image"] { sidecar[container] = 1; sidecars[workload]++ }
$1 == "program" { program[container] = quoted() }
$1 == "mount" && container in program {
	directory = quoted()
	sub(/\/*$/, "/", directory)
	if (index(program[container] "/", directory) == 1) mounted[container] = 1
}
$1 == "word" {
	before = word
	word = quoted()
	if (word == "/csi-provisioner") startsSidecar[container] = 1
	if (word ~ /csi-address/) callsDriver[container] = 1
	if (!swapped && listens(before, word)) uses[container] = 1
	if (!swapped) words[container] = words[container] " " word
	if (!swapped && (word ~ "^" endpointFlag "=.*:" || before ~ "^" endpointFlag "$")) {
		oldPort[container] = word
		sub(/.*:/, "", oldPort[container])
	}
}
$1 == "port" && $2 == "TCP" && !swapped {
	if ($3 == port) uses[container] = 1
	if ($4 == port) hostPort[container] = 1
}
$1 == "probe" && $2 ~ /^[0-9]+$/ && $2 != port { otherProbe[container] = $2 }

# Whether the container had the image of external-provisioner, as ../swap/steps/find.yaml knows it, or has ours already.
function hadSidecarImage(c) {
	return image[c] ~ /(^|\/|sig-storage-)(csi|external|ose-csi-external)-provisioner(-rhel[0-9]+)?(:|@|$)/ ||
		image[c] == setting["image"]
}

function isWrapped(c) { return c in program && program[c] != "/csi-provisioner" }

function checkContainer(c,    oneOfSeveral, onlyNamedSo) {
	oneOfSeveral = sidecars[owner[c]] > 1 && !hadSidecarImage(c)
	onlyNamedSo = c ~ / provisioner$/ && image[c] !~ /csi-provisioner/ && !(c in callsDriver)
	if (oneOfSeveral || onlyNamedSo)
		refuse(c " may not be external-provisioner: change the patterns in deploy/swap/steps/find.yaml")
	if (isWrapped(c)) checkWrapper(c)
}

# A wrapper may be all that keeps two replicas from provisioning, so only the sidecar's own path can safely be removed.
function checkWrapper(c,    starts) {
	starts = c " starts \"" program[c] "\""
	if (c in mounted && !(c in startsSidecar))
		refuse(starts " without /csi-provisioner, the only program of the image: pass that path as an argument of its own")
	else if (program[c] ~ /(^|\/)(csi|external)-provisioner$/ && !(c in startsSidecar))
		refuse(starts ", but the image has only /csi-provisioner: change its command to that")
	else if (!(c in mounted))
		refuse(starts ", but the image has only /csi-provisioner: mount the program from a volume, and pass it that path")
}

# With the Role bound to another account, the sidecar would run without crash safety, and nothing would fail.
function checkAccount(w) {
	if (setting["serviceAccount"] != "" && setting["serviceAccount"] != account[w])
		refuse(w " runs as the service account " account[w] ", but the settings name " setting["serviceAccount"] \
			": remove serviceAccount from the settings")
	if (w in namespaceOf && setting["namespace"] != namespaceOf[w])
		refuse(w " is in the namespace " namespaceOf[w] ", but the settings name " setting["namespace"] ": correct them")
}

# A proxy such as kube-rbac-proxy would keep forwarding to the sidecar's old port, and no pod would fail.
function checkProxies(c,    other) {
	if (oldPort[c] == "" || oldPort[c] == port) return
	for (other in words)
		if (other != c && owner[other] == owner[c] && mentions(other, oldPort[c]))
			refuse(c " would stop listening on port " oldPort[c] ", to which " other " connects: remove the port from the settings")
}

function checkPort(c,    w, other, wayOut) {
	w = owner[c]
	if (sidecars[w] > 1)
		refuse(c " shares its pod with another sidecar, and only one can listen on port " port ": remove the port from the settings")
	if (isWrapped(c))
		refuse(c " would not be ready while \"" program[c] "\" holds the sidecar back: remove the port from the settings")
	wayOut = ": choose another port in the settings, or none"
	for (other in uses)
		if (other != c && (owner[other] == w || w in hostNetwork && owner[other] in hostNetwork))
			refuse(c " cannot listen on port " port ", which " other " uses" wayOut)
	for (other in hostPort)
		if (owner[other] != w && w in hostNetwork)
			refuse(c " cannot listen on port " port ", which is a hostPort of " other wayOut)
	checkProxies(c)
	if (c in otherProbe)
		refuse(c " has a probe on port " otherProbe[c] ": choose that port in the settings, or none")
	if (w in hostNetwork && stopsFirst[w] && !(c in uses) && setting["portIsFreeOnNodes"] != "true")
		refuse(w " has hostNetwork and stops its pods before new ones start, so the driver is down if a node uses port " \
			port ": add portIsFreeOnNodes: \"true\" to the settings, or remove the port")
}

END {
	if (port != "" && (port !~ /^[1-9][0-9]*$/ || port + 0 > 65535))
		refuse("the port " port " of the settings is no number from 1 to 65535")
	for (c in sidecar) {
		found = 1
		checkContainer(c)
		if (port != "") checkPort(c)
	}
	for (w in sidecars) checkAccount(w)
	for (object in missing)
		if (missing[object] > 0)
			refuse("kustomize would drop " object ": remove its annotation config.kubernetes.io/local-config")
	if (!found)
		refuse("no container has the name or the image of external-provisioner: add yours to deploy/swap/steps/find.yaml")
	exit refused
}
