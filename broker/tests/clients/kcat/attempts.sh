# Writes and reads with TLS and SASL: `bash attempts.sh --attempts FILE`.
# broker/tests/clients/README.md describes the file and the output.

errors='SASL authentication error|(Topic|Group) authorization failed'
while IFS=$'\t' read -r action topic group file; do
    kcat=(timeout 30 kcat -F "$file")
    if [[ $action == produce ]]; then
        said=$("${kcat[@]}" -P -t "$topic" <<<"$topic" 2>&1) && said=written
    else
        said=$("${kcat[@]}" -G "$group" -X auto.offset.reset=earliest -c 1 -f 'read %s\n' "$topic" 2>&1 </dev/null)
    fi
    outcome=$(grep -oE "^written$|^read .*|$errors" <<<"$said" || tail -n 1 <<<"$said")
    echo "outcome: $(head -n 1 <<<"$outcome")"
done <"$2"
