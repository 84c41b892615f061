//! Copies of whole directories, as an operator makes and restores them.

use std::fs;
use std::path::Path;

/// Copies `from` with all its content to `to`, over existing files.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the test's folder is writable");
    for entry in fs::read_dir(from).expect("it is there") {
        let entry = entry.expect("readable");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("readable").is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("the test's folder is writable");
        }
    }
}

/// Replaces `folder` by a copy of `image`.
pub(crate) fn put_back(image: &Path, directory: &Path) {
    fs::remove_dir_all(directory).expect("the test's folder is writable");
    copy_directory(image, directory);
}
