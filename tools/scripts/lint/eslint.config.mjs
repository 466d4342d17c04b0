// ESLint's configuration. tools/scripts/lint_scripts.sh copies it next to the packages that it imports.
import js from "@eslint/js";
import globals from "globals";

export default [
  // A function also matches scripts without an extension, which the pattern "**/*" does not.
  { ...js.configs.recommended, files: [() => true] },
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
  { ignores: ["services/console/assets/**"], languageOptions: { globals: globals.node } },
  // The browser tests run in Node.js and pass functions to the page.
  {
    files: ["services/console/assets/**", "integration/clients/browser/**"],
    languageOptions: { globals: globals.browser },
  },
];
