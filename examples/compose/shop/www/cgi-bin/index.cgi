#!/bin/sh
# The front page. The name `catalog` resolves inside the stack.
printf 'Content-Type: text/plain\r\n\r\n%s: ' "$TITLE"
wget -qO- http://catalog/products
