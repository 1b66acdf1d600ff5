# Makes SAM refuse a deployment without a build. It would otherwise upload the source code as the function.
# Keep parameters in the stack: values in this file would undo changes that were made on the command line.
# SAM prefers a samconfig.toml of your own to this file.
version: 0.1
default:
  deploy:
    parameters:
      # With `template_file`, --save-params would write into the build folder.
      template: .aws-sam/build/template.yaml
