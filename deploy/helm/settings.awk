# Reads the lines of facts.tmpl for the settings. Prints each mistake that kustomize would ignore or copy, and then
# exits with 1.

BEGIN { keys = "image, namespace, serviceAccount, port and portIsFreeOnNodes" }

function refuse(why) { print why; refused = 1 }

$1 == "field" && $2 !~ /^"(apiVersion|kind|data|immutable|metadata(\.(name|namespace|labels|annotations|creationTimestamp))?)"$/ {
	refuse("the settings have " $2 " outside of data: indent it below data, which takes " keys)
}

$1 == "entry" {
	value = substr($0, length($1 $2) + 3)
	given[$2] = value != "\"\""
	if ($2 == "\"tag\"" || $2 == "\"repository\"" || $2 == "\"image\"" && value ~ /^"map\[/)
		refuse("the settings have parts of an image in " $2 ": write image as one text, as in example.com/csi-provisioner:v1.0.0")
	else if ($2 !~ /^"(image|namespace|serviceAccount|port|portIsFreeOnNodes)"$/)
		refuse("the settings have the unknown key " $2 ": data takes " keys)
	else if (value == "\"<nil>\"")
		refuse("the setting " $2 " has no value: give it one, or remove it")
	else if (value ~ /[ \\]/)
		refuse("the setting " $2 " is " value ": remove the spaces and line breaks from it")
}

END {
	if (!given["\"image\""] || !given["\"namespace\""])
		refuse("the settings need an image and a namespace, in the data of a ConfigMap with the name csi-provisioner-swap")
	exit refused
}
