# packages: curl
# doors: REST API, uploads, proxy, gateway, pinning API
# shellcheck shell=sh
ask() { curl -sS --fail-with-body --max-time 60 "$@"; }

cid=$(ask -F file=@hello.txt "$API/add" | sed 's/.*"cid":"\([^"]*\)".*/\1/')
echo "added $cid"
ask "$GATEWAY/ipfs/$cid"
ask -r 6-10 "$GATEWAY/ipfs/$cid" && echo
ask -X POST "$PROXY/api/v0/cat?arg=$cid"
ask "$API/pins/$cid" | grep -o '"status":"pinned"'

# curl -d removes the ends of lines, --data-binary keeps them.
printf '%s\n%s holiday\n' "$cid" "$cid" | ask --data-binary @- "$API/pins"
printf '%s\n' "$cid" | ask -d @- "$API/pins"

request=$(ask --json "{\"cid\":\"$cid\",\"name\":\"note\"}" "$PINNING/pins")
echo "$request" | grep -o '"name":"note"'
ask -X DELETE "$PINNING/pins/$(echo "$request" | sed 's/.*"requestid":"\([^"]*\)".*/\1/')"

upload=$(ask -i -X POST -H 'Tus-Resumable: 1.0.0' -H "Upload-Length: $(wc -c <hello.txt)" \
    -H "Upload-Metadata: filename $(printf hello.txt | base64)" "$API/uploads" | tr -d '\r' | sed -n 's/^[Ll]ocation: .*\//\//p')
upload=$API/uploads$upload
ask -X PATCH -H 'Tus-Resumable: 1.0.0' -H 'Upload-Offset: 0' -H 'Content-Type: application/offset+octet-stream' \
    --data-binary @hello.txt "$upload"
ask "$upload" | grep -o "\"cid\":\"$cid\""
