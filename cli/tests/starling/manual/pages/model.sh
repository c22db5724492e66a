# shellcheck shell=bash
# One node, and the text file that the page stores.
# needs: jq
fleet prod east-1
printf '# One worker for each core.\nworker_processes 4;\n' >nginx.conf
