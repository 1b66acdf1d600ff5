// For all JavaScript and TypeScript in the repository, which runs on Node. tools/lint.py selects the files.
import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";
import typescript from "typescript-eslint";

export default defineConfig(
  js.configs.recommended,
  { languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["**/*.{ts,mts,cts}"], extends: typescript.configs.strict },
);
